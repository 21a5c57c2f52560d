//! Classifies whether a failed launch or job was caused by the data or by the host.

use std::error::Error;
use std::{fmt, io};

use serde::{Deserialize, Serialize};

use crate::Refusal;

/// `EPERM`, `EIO` and `EROFS`.
const UNWRITABLE_ERRNOS: [i32; 3] = [1, 5, 30];
/// `EAGAIN`, `ENOMEM`, `EACCES`, `ENFILE`, `EMFILE`, `EFBIG`, `ENOSPC` and `EDQUOT` of Linux.
const HOST_ERRNOS: [i32; 8] = [11, 12, 13, 23, 24, 27, 28, 122];

/// Returns the first OS error number in an error's chain of sources.
pub fn errno(error: &(dyn Error + 'static)) -> Option<i32> {
    let own = error.downcast_ref::<io::Error>();
    own.and_then(io::Error::raw_os_error)
        .or_else(|| errno(error.source()?))
}

/// What caused a failure: the data or the host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Fault {
    /// The same data would fail on any host.
    Data,
    /// The host caused the failure, which therefore says nothing about the data.
    Host,
    /// The host caused the failure, and not even root could write to the volume.
    UnwritableVolume,
    /// Neither the data nor the host is proven to be the cause, or a later release sent a value
    /// that this one does not know.
    #[serde(other)]
    Unknown,
}

impl Fault {
    /// Classifies an error by the first OS error in its chain of sources that points to the host.
    pub fn of_error(error: &(dyn Error + 'static)) -> Self {
        match error
            .downcast_ref::<io::Error>()
            .and_then(io::Error::raw_os_error)
        {
            Some(number) if UNWRITABLE_ERRNOS.contains(&number) => {
                Fault::UnwritableVolume
            }
            Some(number) if HOST_ERRNOS.contains(&number) => Fault::Host,
            _ => error.source().map_or(Fault::Unknown, Fault::of_error),
        }
    }

    /// Classifies an executor's refusal to start etcd, without any underlying error.
    #[must_use]
    pub fn of_refusal(refusal: &Refusal) -> Self {
        match refusal {
            Refusal::VolumeUnusable {
                errno: Some(errno), ..
            } if UNWRITABLE_ERRNOS.contains(errno) => Fault::UnwritableVolume,
            Refusal::DataBehind { .. } | Refusal::DataDamaged { .. } => Fault::Data,
            Refusal::PortTaken { .. } | Refusal::AddressUnusable { .. } => Fault::Host,
            _ => Fault::Unknown,
        }
    }

    /// Returns the message of a failed restore, with a note added if the host and not the backup is
    /// at fault.
    pub fn annotate(self, message: impl fmt::Display) -> String {
        match self {
            Fault::Host | Fault::UnwritableVolume => {
                format!("{message} (a fault of the host, not of the data)")
            }
            Fault::Data | Fault::Unknown => message.to_string(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Phase, Report};

    #[test]
    fn a_refusal_and_its_error_agree_on_an_unwritable_volume() {
        for number in 1..130 {
            let error = io::Error::from_raw_os_error(number);
            let of_refusal = Fault::of_refusal(&Refusal::VolumeUnusable {
                why: String::new(),
                errno: errno(&error),
            });
            for fault in [of_refusal, Fault::of_error(&error)] {
                assert_eq!(
                    fault == Fault::UnwritableVolume,
                    [1, 5, 30].contains(&number)
                );
            }
        }
    }

    /// Executors of 1.7.0 and 2.0.0 send reports without an error number during a rolling upgrade.
    #[test]
    fn a_report_without_an_error_number_keeps_its_fault_and_its_text_is_not_parsed() {
        let json = r#"{"format":1,"pod":0,"generation":0,"phase":{"Refused":{"VolumeUnusable":{"why":"Read-only file system (os error 30)"}}},"fault":"unwritable_volume"}"#;
        let report: Report = serde_json::from_str(json).unwrap();
        assert_eq!(report.fault, Some(Fault::UnwritableVolume));
        assert_eq!(serde_json::to_string(&report).unwrap(), json);
        let Phase::Refused(refusal) = report.phase else {
            panic!("{report:?}");
        };
        assert_eq!(Fault::of_refusal(&refusal), Fault::Unknown);
    }

    #[test]
    fn a_fault_is_an_optional_field_beside_the_phase() {
        let mut report =
            Report::new(crate::SlotName::of(0), Default::default(), Phase::Preparing);
        let fields = r#""format":1,"pod":0,"generation":0,"phase":"Preparing""#;
        for (fault, json) in [
            (None, format!("{{{fields}}}")),
            (Some(Fault::Host), format!(r#"{{{fields},"fault":"host"}}"#)),
        ] {
            report.fault = fault;
            assert_eq!(serde_json::to_string(&report).unwrap(), json);
            assert_eq!(serde_json::from_str::<Report>(&json).unwrap(), report);
        }
        let later: Report =
            serde_json::from_str(&format!(r#"{{{fields},"fault":"network"}}"#)).unwrap();
        assert_eq!(later.fault, Some(Fault::Unknown));
    }
}
