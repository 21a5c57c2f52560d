//! Writes `.local/env`, which a shell sources to point its tools at the local cluster.

use std::ffi::{OsStr, OsString};
use std::path::Path;

use anyhow::Result;
use etcd_api::status::ServiceStatus;

use super::client::AUTHORITY;
use super::{dcos_client, progress};
use crate::layout::Layout;
use crate::programs::HelperProgram;

/// Environment variables to unset, because they point `dcos-etcd` or `etcdctl` at another cluster,
/// or are valid only for another cluster. For example, `ETCDFW_URL` takes precedence over
/// `DCOS_URL`, so a command meant for the local cluster would go to the other one.
pub(super) const OTHER_CLUSTER_VARIABLES: [&str; 15] = [
    "ETCDFW_URL",
    "ETCDFW_TOKEN",
    "ETCDFW_CA_FILE",
    "ETCDFW_CERT_FILE",
    "SCHEDULER_URL",
    "SCHEDULER_TOKEN",
    "DCOS_ETCD_SERVICE_NAME",
    "DCOS_TLS_CA_PATH",
    "DCOS_TLS_INSECURE",
    "ETCDCTL_CACERT",
    "ETCDCTL_CERT",
    "ETCDCTL_KEY",
    "ETCDCTL_USER",
    "ETCDCTL_PASSWORD",
    "ETCDCTL_DISCOVERY_SRV",
];

/// Writes the `etcdctl` wrapper and the file that a shell sources with `. .local/env`. The
/// variables are exported, so child processes see them too.
pub(super) fn write(
    layout: &Layout,
    service: &str,
    status: Option<&ServiceStatus>,
    binary_dir: &Path,
    etcdctl: &Path,
) -> Result<()> {
    let endpoints = match status {
        Some(status) => progress::endpoints(status),
        None => default_endpoints(layout)?,
    };
    let client_exports = client_variables(layout, &endpoints);
    let refresh_command = format!(
        "eval \"$({} client-env --root {} {} {} 2>/dev/null)\"",
        quoted(HelperProgram::find()?.path().as_os_str()),
        quoted(layout.root().as_os_str()),
        quoted(OsStr::new(service)),
        quoted(binary_dir.as_os_str())
    );
    // For the default service name, set no variable, so that `dcos config set etcd.service_name`
    // takes effect.
    let name_export = match service {
        "etcd" => String::new(),
        name => format!("export DCOS_ETCD_SERVICE_NAME={name}\n"),
    };
    let text = format!(
        "unset {}\nexport DCOS_URL=http://{}\nexport DCOS_ACS_TOKEN={}\n{name_export}\
         export MESOS_MASTER={}\n{client_exports}{refresh_command}\n\
         export PATH={}:{}:\"$PATH\"\n",
        OTHER_CLUSTER_VARIABLES.join(" "),
        layout.gateway_address(),
        layout.token()?,
        layout.master_address(),
        quoted(binary_dir.as_os_str()),
        quoted(dcos_client::directory(layout).as_os_str()),
    );
    let directory = dcos_client::directory(layout);
    std::fs::create_dir_all(&directory)?;
    let script = wrapper_script(&layout.with_names()?, etcdctl);
    etcd_launch::write_executable(&directory.join("etcdctl"), script)?;
    layout.write_private(&layout.root().join("env"), &text)
}

/// The shell commands that point `etcdctl` at these members.
pub(super) fn client_variables(layout: &Layout, endpoints: &str) -> String {
    let is_secure = endpoints.starts_with("https:");
    let files = [
        ("CACERT", AUTHORITY),
        ("CERT", "root.crt"),
        ("KEY", "root.key"),
    ];
    let exists = |file: &str| layout.client_directory().join(file).exists();
    let files = files.into_iter().filter(|it| is_secure && exists(it.1));
    let tls: String = files
        .map(|(name, file)| {
            let file = layout.client_directory().join(file);
            format!("export ETCDCTL_{name}={}\n", quoted(file.as_os_str()))
        })
        .collect();
    format!(
        "unset ETCDCTL_CACERT ETCDCTL_CERT ETCDCTL_KEY\nexport ETCDCTL_ENDPOINTS={}\n{tls}",
        quoted(OsStr::new(endpoints))
    )
}

/// Where members will listen if the package is installed with its default options.
fn default_endpoints(layout: &Layout) -> Result<String> {
    let port = etcd_config::Options::default().etcd.client_port;
    let url =
        |agent| format!("http://{}:{port}", layout.agent_config(agent).address.ip());
    let urls: Vec<String> = layout.agent_numbers()?.into_iter().map(url).collect();
    Ok(urls.join(","))
}

/// Returns the shell command that sources the `env` file.
pub(super) fn source_command(layout: &Layout) -> String {
    format!(". {}", quoted(layout.root().join("env").as_os_str()))
}

/// Quotes a string as one shell word.
pub(super) fn quoted(word: &OsStr) -> String {
    let word = word.to_string_lossy();
    // Quoting fails only for a NUL byte, which no path or argument contains.
    shlex::try_quote(&word).unwrap_or_default().into_owned()
}

/// Returns a script that wraps etcdctl. etcdctl rejects a flag whose environment variable is set
/// too, so the script unsets the variable, and the flag wins as it does in other tools.
fn wrapper_script(command_prefix: &[OsString], etcdctl: &Path) -> String {
    let options = ["endpoints", "cacert", "cert", "key"].map(|option| {
        let variable = option.to_uppercase();
        format!("    --{option}|--{option}=*) unset ETCDCTL_{variable} ;;\n")
    });
    let words = command_prefix.iter().map(OsString::as_os_str);
    let words = words.chain([etcdctl.as_os_str()]);
    let words: String = words.map(|word| quoted(word) + " ").collect();
    format!(
        "#!/bin/sh\nfor word do\n    case $word in\n{}    esac\ndone\nexec {words}\"$@\"\n",
        options.concat()
    )
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn lines_of_the_documents_work_in_a_shell_with_the_variables() {
        let directory = tempfile::tempdir().unwrap();
        let fake_etcdctl = directory.path().join("it's etcdctl");
        let script = "#!/bin/sh\necho \"$ETCDCTL_ENDPOINTS,$ETCDCTL_CACERT,$*\"\n";
        etcd_launch::write_executable(&fake_etcdctl, script).unwrap();
        let wrapper = wrapper_script(&["env".into()], &fake_etcdctl);
        etcd_launch::write_executable(&directory.path().join("etcdctl"), wrapper)
            .unwrap();
        let check = |line: &str, expected: &str| {
            let text = format!(
                "PATH={}:$PATH; timeout 60 {line}; echo $ETCDCTL_ENDPOINTS",
                quoted(directory.path().as_os_str())
            );
            let mut shell = Command::new("sh");
            shell
                .env("ETCDCTL_ENDPOINTS", "a")
                .env("ETCDCTL_CACERT", "b");
            let output = shell.args(["-c", &text]).output().unwrap();
            let stdout = String::from_utf8_lossy(&output.stdout);
            assert_eq!(stdout, format!("{expected}\na\n"), "{output:?}");
        };
        check("etcdctl put x y", "a,b,put x y");
        check("etcdctl --endpoints=c get x", ",b,--endpoints=c get x");
        check(
            "etcdctl get 'x y' --endpoints c",
            ",b,get x y --endpoints c",
        );
        check(
            "etcdctl --cacert=d --endpoints=c get x",
            ",,--cacert=d --endpoints=c get x",
        );
    }
}
