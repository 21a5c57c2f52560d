//! The arguments of `migrate`.

use std::path::PathBuf;

use clap::Args;
use etcd_api::requests::parse_name;

use crate::arguments::flags::Yes;

/// Replace this service's data with a copy of another etcd cluster's.
///
/// Keys, revisions, leases, users and roles of etcd 3.3 and later are copied, and compared afterwards. The source is not
/// changed. Exit code 1 if its members differ or cannot be read, or if it took a write meanwhile: stop its clients, and
/// repeat the command.
#[derive(Debug, Args)]
pub(crate) struct MigrateArgs {
    /// The client URL of a member of the source, or several with commas. The others are found at their advertised URLs.
    #[arg(long, value_name = "URL", value_parser = parse_name)]
    pub(super) from: String,
    /// Members of the source not to compare, by name or ID, with commas.
    #[arg(long, value_name = "NAMES", value_parser = parse_name)]
    pub(super) skip_members: Option<String>,
    /// The CA of the source's certificate.
    #[arg(long, value_name = "FILE")]
    pub(super) cacert: Option<PathBuf>,
    /// A client certificate for the source.
    #[arg(long, value_name = "FILE", requires = "key")]
    pub(super) cert: Option<PathBuf>,
    /// The private key of the client certificate.
    #[arg(long, value_name = "FILE", requires = "cert")]
    pub(super) key: Option<PathBuf>,
    /// Accept any certificate of the source.
    #[arg(long, conflicts_with = "cacert")]
    pub(super) insecure_skip_tls_verify: bool,
    /// A user of the source with the role root.
    #[arg(long, value_name = "NAME[:PASSWORD]", value_parser = parse_name)]
    pub(super) user: Option<String>,
    /// The password of --user. Other users of this machine can see it, so prefer ETCDCTL_PASSWORD.
    #[arg(long, requires = "user")]
    pub(super) password: Option<String>,
    /// Copy keys of the v2 API to v3 keys below this prefix.
    #[arg(long, value_name = "PREFIX", value_parser = parse_name)]
    pub(super) v2_prefix: Option<String>,
    /// Leave out the keys of the v2 API.
    #[arg(long, conflicts_with = "v2_prefix")]
    pub(super) skip_v2: bool,
    /// Show what would be done, and change nothing.
    #[arg(long)]
    pub(super) dry_run: bool,
    #[command(flatten)]
    pub(super) yes: Yes,
}
