//! Checks the expiry of the certificates that only an operator can renew: the CA certificates and
//! the certificate of the scheduler's API.

use etcd_planner::status::facts::{Expiry, RENEWAL_DAYS};
use x509_parser::time::ASN1Time;

use super::reading;

const SECONDS_PER_DAY: i64 = 24 * 3600;

/// Returns the earliest expiry time of these PEM certificates, in milliseconds since the Unix
/// epoch.
pub(super) fn earliest_expiry_ms(certificates: &[String]) -> Option<u64> {
    let not_after = |pem: &String| {
        reading::read(pem, |certificate| {
            certificate.validity().not_after.timestamp()
        })
    };
    let seconds = certificates.iter().filter_map(not_after).min()?;
    Some(u64::try_from(seconds).ok()? * 1000)
}

/// Returns the certificate that expires first, if it has expired or expires in less than
/// `RENEWAL_DAYS` days.
pub(crate) fn first_expiring_soon(certificates: &[String]) -> Option<Expiry> {
    let expiry_and_subject = |it: &String| {
        reading::read(it, |it| (it.validity().not_after, it.subject().to_string()))
    };
    let (not_after, name) = certificates.iter().filter_map(expiry_and_subject).min()?;
    let seconds_left = not_after.timestamp() - ASN1Time::now().timestamp();
    if seconds_left <= 0 {
        let at = not_after.to_string();
        return Some(Expiry::Expired { name, at });
    }
    let days = (seconds_left / SECONDS_PER_DAY).unsigned_abs();
    (days < RENEWAL_DAYS).then_some(Expiry::Soon { name, days })
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DnType, KeyPair};
    use time::{Duration, OffsetDateTime};

    use super::*;

    #[test]
    fn the_first_one_counts() {
        let certificate = |name: &str, days: i64| {
            let mut params = CertificateParams::default();
            params.distinguished_name.push(DnType::CommonName, name);
            params.not_after =
                OffsetDateTime::now_utc() + Duration::days(days) + Duration::hours(1);
            params
                .self_signed(&KeyPair::generate().unwrap())
                .unwrap()
                .pem()
        };
        let (late, soon, gone) = (
            certificate("late", 30),
            certificate("soon", 20),
            certificate("gone", -1),
        );
        let expiry_message = |certificates: &[&String]| {
            let certificates: Vec<String> =
                certificates.iter().copied().cloned().collect();
            first_expiring_soon(&certificates)
                .map(|expiry| expiry.to_string())
                .unwrap_or_default()
        };
        assert_eq!(expiry_message(&[&late]), "");
        assert_eq!(
            expiry_message(&[&late, &soon]),
            "certificate CN=soon expires in 20 days"
        );
        let gone = expiry_message(&[&late, &gone, &soon]);
        assert!(
            gone.starts_with("certificate CN=gone has expired ("),
            "{gone}"
        );
    }

    #[test]
    fn the_cli_and_the_status_warn_from_the_same_day() {
        assert_eq!(etcd_api::tls::LATE_DAYS, RENEWAL_DAYS);
    }
}
