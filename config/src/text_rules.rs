//! Which texts the options take, beyond those with a type of their own.

use std::net::{IpAddr, SocketAddr};

use crate::table::TextRule;
use crate::{PlacementConstraints, PluginLabels, ServiceName};

const fn string(allowed: &'static str, accepts: fn(&str) -> bool) -> TextRule {
    TextRule {
        allowed,
        type_name: "string",
        accepts,
    }
}

pub(crate) const SERVICE_NAME: TextRule =
    string(ServiceName::ALLOWED, ServiceName::accepts);

pub(crate) const PLACEMENT: TextRule = string(PlacementConstraints::ALLOWED, |text| {
    text.parse::<PlacementConstraints>().is_ok()
});

pub(crate) const USER: TextRule = string(
    "the name of a user on the agents, without spaces, ':' and '/'",
    |text| is_word(text) && !text.starts_with('-') && !text.contains([':', '/']),
);

/// Mesos: the rules of `roles::validate` in the master, and no reservation can be
/// made for the role `*`.
pub(crate) const ROLE: TextRule = string(
    "a Mesos role such as team/etcd, without spaces, where no part is '*', '.' \
        or '..' or starts with '-'",
    |text| {
        let part = |part: &str| !matches!(part, "" | "." | ".." | "*");
        text.split('/').all(part)
            && text.split('/').all(|part| !part.starts_with('-'))
            && is_word(text)
    },
);

pub(crate) const ONE_LINE: TextRule =
    string("one line of text", |text| !text.contains(char::is_control));

pub(crate) const NETWORK_NAME: TextRule =
    string("the name of a network, without spaces", is_word);

pub(crate) const LABELS: TextRule = string(PluginLabels::ALLOWED, |text| {
    text.parse::<PluginLabels>().is_ok()
});

/// Mesos: names of regions are plain texts.
pub(crate) const REGION: TextRule =
    string("the name of a region, without control characters", |text| {
        !text.is_empty() && !text.contains(char::is_control)
    });

/// RFC 1035: labels of letters, digits and dashes with dots between them.
pub(crate) const DOMAIN: TextRule = string(
    "a DNS domain, like autoip.dcos.thisdcos.directory",
    |text| {
        text.split('.').all(|label| {
            (1..=63).contains(&label.len())
                && !label.starts_with('-')
                && !label.ends_with('-')
                && label
                    .bytes()
                    .all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
        })
    },
);

pub(crate) const SERVER_NAME: TextRule = string(
    "an IP address, or a DNS name such as etcd.service.consul or *.example.org",
    |text| {
        text.parse::<IpAddr>().is_ok()
            || (DOMAIN.accepts)(text.strip_prefix("*.").unwrap_or(text))
    },
);

pub(crate) const PROFILE: TextRule = string(
    "the name of a disk profile, without spaces and commas",
    |text| is_word(text) && !text.contains(','),
);

/// etcd takes any token; ours goes into file names, logs and commands too.
pub(crate) const TOKEN_PREFIX: TextRule = string(
    "1 to 64 letters, digits, dots, dashes and underscores",
    |text| {
        (1..=64).contains(&text.len())
            && text
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
    },
);

pub(crate) const MASTER: TextRule = TextRule {
    allowed: "host:port of a Mesos master, like 10.0.0.1:5050, or one ZooKeeper URL, \
        like zk://10.0.0.1:2181,10.0.0.2:2181/mesos, without a user and password",
    type_name: "string",
    // A place in ZooKeeper comes in parts, too: its servers are separated by commas.
    accepts: |text| {
        let rest = after_scheme(text, &["zk://", "http://", "https://"]);
        let text = rest.unwrap_or(text);
        let servers = text.split('/').next().unwrap_or(text);
        servers.split(',').all(is_host_and_port)
    },
};

pub(crate) const ZOOKEEPER: TextRule = string(
    "zk://host:port,host:port/path, without a user and password",
    |text| {
        let servers = text
            .strip_prefix("zk://")
            .and_then(|it| it.split('/').next());
        servers.is_some_and(|servers| servers.split(',').all(is_host_and_port))
            && text.matches("//").count() == 1
    },
);

pub(crate) const LISTEN: TextRule = TextRule {
    allowed: "an IP address and port, like 127.0.0.1:8080 or [::1]:8080 (port 0 for any \
        free port)",
    type_name: "address",
    accepts: |text| text.parse::<SocketAddr>().is_ok(),
};

pub(crate) const URL: TextRule = TextRule {
    allowed: "a URL that starts with http:// or https://",
    type_name: "url",
    accepts: |text| {
        after_scheme(text, &["http://", "https://"]).is_some_and(|rest| {
            is_word(text) && !rest.is_empty() && !rest.starts_with('/')
        })
    },
};

pub(crate) const URL_OR_PATH: TextRule = string(
    "a URL that starts with http:// or https://, or a path that starts with /",
    |text| {
        let is_path = text.starts_with('/') && !text.contains(char::is_control);
        is_path || (URL.accepts)(text)
    },
);

/// The value of `backup.restore_from` that stands for the newest backup of the store.
pub const LATEST_BACKUP: &str = "latest";

pub(crate) const SNAPSHOT_SOURCE: TextRule = string(
    "latest, a URL that starts with http:// or https://, or a path that starts with /",
    |text| text == LATEST_BACKUP || (URL_OR_PATH.accepts)(text),
);

pub(crate) const SECRET_PLACE: TextRule = string(
    "a path that starts with /, a URL that starts with http:// or https://, or \
              secret:PATH for the secret store of DC/OS",
    |text| match text.strip_prefix("secret:") {
        Some(path) => !path.is_empty() && !path.contains(char::is_whitespace),
        None => (URL_OR_PATH.accepts)(text),
    },
);

/// Like [`SECRET_PLACE`], but the path may be relative.
pub(crate) const PATH_OR_SECRET_PLACE: TextRule = string(
    "a path, a URL that starts with http:// or https://, or secret:PATH for the secret store of DC/OS",
    |text| {
        let rule = if is_remote(text) { SECRET_PLACE } else { PATH };
        (rule.accepts)(text)
    },
);

/// Whether the place of a secret is a URL or in the secret store of DC/OS.
pub(crate) fn is_remote(place: &str) -> bool {
    after_scheme(place, &["http://", "https://", "secret:"]).is_some()
}

pub(crate) const BACKUP_STORE: TextRule = TextRule {
    allowed: "a URL that starts with s3://, gs://, az://, rclone:// or file:///",
    type_name: "url",
    accepts: |text| {
        let schemes = ["s3://", "gs://", "az://", "rclone://", "file:///"];
        after_scheme(text, &schemes).is_some_and(|rest| is_word(text) && !rest.is_empty())
    },
};

pub(crate) const WINDOW: TextRule =
    string("a duration of at least 1m, such as 7d or 36h", |text| {
        #[cfg(feature = "load")]
        return humantime::parse_duration(text).is_ok_and(|it| it.as_secs() >= 60);
        #[cfg(not(feature = "load"))]
        !text.contains(char::is_control)
    });

pub(crate) const SCHEDULE: TextRule = string(
    "a number of seconds from 60 to 31536000, or a cron pattern such as 0 3 * * *",
    |text| {
        // Who does without loading gets options that were checked.
        #[cfg(feature = "load")]
        return text.is_empty() || crate::Schedule::new(text).is_ok();
        #[cfg(not(feature = "load"))]
        !text.contains(char::is_control)
    },
);

pub(crate) const PATH: TextRule = TextRule {
    allowed: "a path",
    type_name: "path",
    accepts: |text| !text.is_empty() && !text.contains('\0'),
};

pub(crate) const SHA256: TextRule =
    string("a SHA-256 sum: 64 hexadecimal digits", |text| {
        text.len() == 64 && text.bytes().all(|byte| byte.is_ascii_hexdigit())
    });

pub(crate) const VERSION: TextRule =
    string("an etcd version such as 3.6 or 3.6.18", |text| {
        let mut numbers = text.split('.');
        let is_number = |number: &str| {
            number.bytes().all(|byte| byte.is_ascii_digit())
                && number.parse::<u16>().is_ok()
        };
        matches!(numbers.clone().count(), 2 | 3) && numbers.all(is_number)
    });

/// Whether a text has letters, and no spaces or control characters between them.
fn is_word(text: &str) -> bool {
    !text.is_empty() && !text.contains(|c: char| c.is_whitespace() || c.is_control())
}

/// What follows the scheme, if the text begins with one of these.
fn after_scheme<'t>(text: &'t str, schemes: &[&str]) -> Option<&'t str> {
    schemes.iter().find_map(|scheme| text.strip_prefix(scheme))
}

/// Whether a text is `host:port`: a name or address without a scheme, and a port.
fn is_host_and_port(text: &str) -> bool {
    let Some((host, port)) = text.rsplit_once(':') else {
        return false;
    };
    let host_is_plain = match host.strip_prefix('[') {
        Some(rest) => rest
            .strip_suffix(']')
            .is_some_and(|address| address.parse::<std::net::Ipv6Addr>().is_ok()),
        None => {
            !host.is_empty()
                && host
                    .bytes()
                    .all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte))
        }
    };
    host_is_plain && port.parse::<u16>().is_ok_and(|port| port != 0)
}
