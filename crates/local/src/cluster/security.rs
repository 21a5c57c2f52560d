//! A secured Mesos: the shipped ACLs, authentication of all calls, and optionally TLS with executor tokens.

use std::fs;
use std::net::Ipv4Addr;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::Result;
use serde_json::{Value, json};

use crate::commands::run;
use crate::mesos::ProcessSetup;

const MASTER_ACLS: &str =
    include_str!("../../../../config/examples/mesos-master-acls.json");
const AGENT_ACLS: &str =
    include_str!("../../../../config/examples/mesos-agent-acls.json");

/// The permissions that agents and the tests themselves need beyond the shipped ACLs, each with the
/// name of its ACL object field.
const OTHER_PERMISSIONS: [(&str, &str); 6] = [
    ("mark_agents_gone", "agents"),
    ("register_agents", "agents"),
    ("update_maintenance_schedules", "machines"),
    ("get_maintenance_statuses", "machines"),
    ("view_roles", "roles"),
    ("view_frameworks", "users"),
];

/// Whether Mesos uses TLS, and how certificates identify masters and agents. With TLS, both require
/// client certificates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MesosTls {
    /// Plain HTTP.
    Off,
    /// Certificates contain IP addresses.
    Addresses,
    /// Certificates contain host names, which only Mesos can resolve. Needs root.
    Names,
}

/// The credential, ACL and certificate files of a secured Mesos cluster.
#[derive(Clone, Debug)]
pub struct Security {
    directory: PathBuf,
    tls: MesosTls,
}

impl Security {
    pub(super) fn create(root: &Path, tls: MesosTls) -> Result<Self> {
        let security = Security {
            directory: root.join("security"),
            tls,
        };
        fs::create_dir_all(&security.directory)?;
        security.set_secret("first-secret")?;
        security.write_acls(&[], &[])?;
        fs::write(security.file("jwt.key"), "key of the executors' tokens")?;
        if tls != MesosTls::Off {
            security.create_certificate("ca", None)?;
            security.create_certificate("client", Some("DNS:client"))?;
        }
        Ok(security)
    }

    /// Returns the path of one of the security files. A scheduler needs `credential`, and with TLS
    /// also `ca.crt`, `client.crt` and `client.key`.
    pub fn file(&self, name: &str) -> PathBuf {
        self.directory.join(name)
    }

    /// Sets the secret of `etcd-principal`. It takes effect at the next start of each master and
    /// agent.
    pub fn set_secret(&self, secret: &str) -> Result<()> {
        let service = json!({"principal": "etcd-principal", "secret": secret});
        let admin = json!({"principal": "admin", "secret": "admin-secret"});
        fs::write(self.file("credential"), service.to_string())?;
        Ok(fs::write(
            self.file("credentials"),
            json!({"credentials": [admin, service]}).to_string(),
        )?)
    }

    /// Writes the shipped ACLs with the given permissions removed. They take effect at the next
    /// start of each master and agent.
    pub fn write_acls(
        &self,
        denied_by_masters: &[&str],
        denied_by_agents: &[&str],
    ) -> Result<()> {
        for (name, shipped, denied) in [
            ("master-acls", MASTER_ACLS, denied_by_masters),
            ("agent-acls", AGENT_ACLS, denied_by_agents),
        ] {
            let mut acls: Value = serde_json::from_str(shipped)?;
            for permission in denied {
                acls[*permission] = json!([]);
            }
            for (permission, objects) in OTHER_PERMISSIONS {
                // Agents do not authenticate in this setup, because that would need the SASL
                // modules.
                let principals = if permission == "register_agents" {
                    json!({"type": "ANY"})
                } else {
                    json!({"values": ["admin"]})
                };
                let mut entries =
                    acls[permission].as_array().cloned().unwrap_or_default();
                entries.push(json!({"principals": principals, objects: {"type": "ANY"}}));
                acls[permission] = entries.into();
            }
            fs::write(self.file(name), acls.to_string())?;
        }
        Ok(())
    }

    pub(super) fn master_flags(&self, ip: Ipv4Addr) -> Vec<String> {
        let mut flags = self.common_flags(
            ip,
            &[("acls", "master-acls"), ("credentials", "credentials")],
        );
        flags.extend(
            [
                "--authenticate_http_frameworks",
                "--http_framework_authenticators=basic",
            ]
            .map(str::to_owned),
        );
        flags
    }

    pub(super) fn agent_flags(&self, ip: Ipv4Addr) -> Vec<String> {
        let mut flags = self.common_flags(
            ip,
            &[("acls", "agent-acls"), ("http_credentials", "credentials")],
        );
        if self.tls != MesosTls::Off {
            // Executors authenticate only with TLS, because the agent needs OpenSSL to sign their
            // tokens.
            flags.push("--authenticate_http_executors".to_owned());
            flags.push(format!(
                "--jwt_secret_key={}",
                self.file("jwt.key").display()
            ));
            let variables = json!({"LIBPROCESS_SSL_CERT_FILE": self.file("client.crt"), "LIBPROCESS_SSL_KEY_FILE": self.file("client.key")});
            flags.push(format!("--executor_environment_variables={variables}"));
        }
        flags
    }

    /// Returns the flags that masters and agents share. `files` pairs a flag with the name of its
    /// security file.
    fn common_flags(&self, ip: Ipv4Addr, files: &[(&str, &str)]) -> Vec<String> {
        let files = files
            .iter()
            .map(|(flag, name)| format!("--{flag}={}", self.file(name).display()));
        files
            .chain(
                ["readonly", "readwrite"]
                    .map(|realm| format!("--authenticate_http_{realm}")),
            )
            .chain(
                (self.tls == MesosTls::Names)
                    .then(|| format!("--hostname={}", hostname(ip))),
            )
            .collect()
    }

    /// Issues the certificate of the master or agent at this address.
    pub(super) fn prepare_host(&self, ip: Ipv4Addr) -> Result<ProcessSetup> {
        let (subject, validation) = match self.tls {
            MesosTls::Off => return Ok(ProcessSetup::default()),
            MesosTls::Addresses => (format!("IP:{ip}"), "openssl"),
            // Mesos connects by IP address, and only the `legacy` scheme does a reverse lookup of
            // the name.
            MesosTls::Names => (format!("DNS:{}", hostname(ip)), "legacy"),
        };
        self.create_certificate(&ip.to_string(), Some(&subject))?;
        let variables = [
            ("ENABLED", "1".into()),
            ("REQUIRE_CERT", "1".into()),
            ("VERIFY_IPADD", "1".into()),
            ("HOSTNAME_VALIDATION_SCHEME", validation.into()),
            ("CIPHERS", "ECDHE-RSA-AES128-GCM-SHA256:AES128-SHA".into()),
            ("CA_FILE", self.file("ca.crt").into()),
            ("CERT_FILE", self.file(&format!("{ip}.crt")).into()),
            ("KEY_FILE", self.file(&format!("{ip}.key")).into()),
        ];
        let mut setup = ProcessSetup {
            environment: variables
                .map(|(name, value)| (format!("LIBPROCESS_SSL_{name}").into(), value))
                .into(),
            within: Vec::new(),
        };
        if self.tls == MesosTls::Names {
            let (file, [a, b, c, _]) = (self.file(&format!("{ip}.hosts")), ip.octets());
            let lines: Vec<String> = (1..=254)
                .map(|host| Ipv4Addr::new(a, b, c, host))
                .map(|host| format!("{host} {}\n", hostname(host)))
                .collect();
            fs::write(&file, lines.concat() + "127.0.0.1 localhost\n")?;
            let script = r#"mount --bind "$0" /etc/hosts && exec "$@""#;
            setup
                .within
                .extend(["unshare", "--mount", "sh", "-c", script].map(Into::into));
            setup.within.push(file.into());
        }
        Ok(setup)
    }

    /// Creates a certificate for `subject`, or the CA if `subject` is `None`. All loopback
    /// connections come from `localhost`, so each issued certificate includes that name too.
    fn create_certificate(&self, name: &str, subject: Option<&str>) -> Result<()> {
        let signing_arguments = subject.map_or(String::new(), |subject| {
            format!("-CA ca.crt -CAkey ca.key -addext basicConstraints=CA:FALSE -addext subjectAltName={subject},DNS:localhost")
        });
        let arguments = format!(
            "req -x509 -newkey rsa:2048 -nodes -days 2 -subj /O={name} -keyout {name}.key -out {name}.crt {signing_arguments}"
        );
        let mut openssl = Command::new("openssl");
        openssl
            .current_dir(&self.directory)
            .args(arguments.split_whitespace());
        run(
            openssl,
            "create a certificate",
            Duration::from_secs(120),
            &self.file("openssl.log"),
        )?;
        // The key must be world-readable, because executors run as another user.
        Ok(fs::set_permissions(
            self.file(&format!("{name}.key")),
            fs::Permissions::from_mode(0o644),
        )?)
    }
}

fn hostname(ip: Ipv4Addr) -> String {
    format!("host-{}.mesos.test", ip.octets()[3])
}
