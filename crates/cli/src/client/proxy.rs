//! The proxy that requests go through. Errors name it: a variable that nobody thinks of looks
//! like a scheduler that does not answer.

use std::fmt;

use hyper_util::client::proxy::matcher::Matcher;
use reqwest::Url;

/// A proxy, and where its address is from.
#[derive(Clone, Debug)]
pub(super) struct Proxy {
    /// Without user and password.
    address: String,
    variable: &'static str,
    /// The host behind it.
    host: String,
}

/// Whether `NO_PROXY` has `*`. For `reqwest` that means all names, and no addresses.
pub(super) fn is_switched_off() -> bool {
    let hosts = std::env::var("NO_PROXY").or_else(|_| std::env::var("no_proxy"));
    hosts.is_ok_and(|hosts| hosts.split(',').any(|host| host.trim() == "*"))
}

impl Proxy {
    /// The proxy before an address, by the variables of this process.
    pub(super) fn before(url: &Url) -> Option<Self> {
        // As `reqwest` finds it.
        let variables = |name: &str| std::env::var(name).ok();
        Proxy::found(url, &Matcher::from_system(), &variables)
            .filter(|_| !is_switched_off())
    }

    fn found(
        url: &Url,
        matcher: &Matcher,
        variables: &dyn Fn(&str) -> Option<String>,
    ) -> Option<Self> {
        let proxy = matcher.intercept(&url.as_str().parse().ok()?)?;
        let address = proxy.uri().authority()?.to_string();
        let own = match url.scheme() {
            "https" => ["HTTPS_PROXY", "https_proxy"],
            _ => ["HTTP_PROXY", "http_proxy"],
        };
        let mut names = own.into_iter().chain(["ALL_PROXY", "all_proxy"]);
        let variable = names
            .find(|name| variables(name).is_some_and(|value| value.contains(&address)))?;
        Some(Proxy {
            address,
            variable,
            host: url.host_str()?.to_owned(),
        })
    }
}

impl fmt::Display for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Proxy {
            address,
            variable,
            host,
        } = self;
        write!(
            f,
            "\n- The request went through the proxy {address}, which the variable {variable} \
             names. To connect directly, add {host} to NO_PROXY."
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proxy_is_named_with_its_variable() {
        #[track_caller]
        fn check(url: &str, expected: &str) {
            let matcher = Matcher::builder()
                .https("http://me:secret@p:3128")
                .all("http://q:80/")
                .no("10.0.0.0/8")
                .build_strict()
                .unwrap();
            let variables = |name: &str| match name {
                "https_proxy" => Some("http://me:secret@p:3128".to_owned()),
                "ALL_PROXY" => Some("http://q:80/".to_owned()),
                _ => None,
            };
            let found = Proxy::found(&url.parse().unwrap(), &matcher, &variables);
            let text = found.map(|proxy| proxy.to_string()).unwrap_or_default();
            assert!(
                text.contains(expected) && text.is_empty() == expected.is_empty(),
                "{url}: {text}"
            );
            assert!(!text.contains("secret"));
        }
        check(
            "http://h:1/x",
            "proxy q:80, which the variable ALL_PROXY names",
        );
        check(
            "https://h",
            "proxy p:3128, which the variable https_proxy names",
        );
        check("http://10.0.0.5:8080", "");
    }
}
