//! Computes the ids of a cluster's initial members before any of them starts.
//!
//! etcd computes an initial member's id from its peer URLs and the cluster token, and the
//! cluster's id from the initial members' ids. It uses no clock and no random numbers. (The ids
//! of members that are added later also depend on the time, so only etcd knows them.)
//! With known ids, the scheduler can record them first. It can then refuse every data
//! directory and every answer of another member.
//!
//! The rule is from etcd's `membership` package and is the same in every version since
//! 2.0. The tests compare it with ids from real servers.

use etcd_launch::{ClusterId, ClusterToken, InitialMember, MemberId};
use sha1::{Digest, Sha1};

/// The ids of the cluster and of its initial members, in the order in which these are given.
///
/// They do not depend on the initial members' names, but on the text of the URLs. So URLs must
/// have the form that etcd prints: lower-case scheme, host and port, no path.
pub fn static_birth(
    token: &ClusterToken,
    initial_members: &[InitialMember],
) -> (ClusterId, Vec<MemberId>) {
    let initial_member_id = |initial_member: &InitialMember| {
        first_eight_bytes(
            Sha1::new_with_prefix(&initial_member.peer_url).chain_update(&token.0),
        )
    };
    let ids: Vec<u64> = initial_members.iter().map(initial_member_id).collect();
    let mut sorted_ids = ids.clone();
    sorted_ids.sort_unstable();
    let mut hash = Sha1::new();
    for id in sorted_ids {
        hash.update(id.to_be_bytes());
    }
    let cluster_id = ClusterId(first_eight_bytes(hash));
    (cluster_id, ids.into_iter().map(MemberId).collect())
}

fn first_eight_bytes(hash: Sha1) -> u64 {
    let digest: [u8; 20] = hash.finalize().into();
    digest[..8]
        .iter()
        .fold(0, |id, byte| (id << 8) | u64::from(*byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn birth(token: &str, peer_urls: &[&str]) -> (ClusterId, Vec<MemberId>) {
        let initial_member = |url: &&str| InitialMember {
            name: String::new(),
            peer_url: url.to_string(),
        };
        let initial_members: Vec<InitialMember> =
            peer_urls.iter().map(initial_member).collect();
        static_birth(&ClusterToken(token.to_owned()), &initial_members)
    }

    /// The expected ids are from the logs of etcd 3.4.23 and 3.5.30, started with these
    /// tokens and lists. Both versions had the same ids.
    #[test]
    fn ids_are_those_of_real_servers() {
        #[track_caller]
        fn check(token: &str, peer_urls: &[&str], cluster: &str, members: &str) {
            let (cluster_id, member_ids) = birth(token, peer_urls);
            let ids: Vec<String> = member_ids.iter().map(MemberId::to_string).collect();
            assert_eq!(cluster_id.to_string(), cluster);
            assert_eq!(ids.join(" "), members);
        }
        check(
            "dcos-one",
            &[
                "http://127.0.0.2:2380",
                "http://127.0.0.3:2380",
                "http://127.0.0.4:2380",
            ],
            "d9e31a0cfd119b87",
            "713e69dde06124c9 464ca23821fad634 859d02fce29701e",
        );
        check(
            "2d7e3a2e-9f51-4f0c-8a55-0d6f5c6a1c11",
            &["https://etcd-0-node.etcd.mesos:2380"],
            "95eedcc328302b8",
            "6a236935e5fdd266",
        );
        check(
            "six",
            &["http://[::1]:2380"],
            "5d8e71f055c44044",
            "f59d51003d3461a6",
        );
    }

    #[test]
    fn another_token_makes_another_cluster() {
        let one = birth("one", &["http://127.0.0.2:2380"]);
        let two = birth("two", &["http://127.0.0.2:2380"]);
        assert_ne!(one.0, two.0);
        assert_ne!(one.1, two.1);
    }
}
