//! What operators give: the certificate of an authority, and its key if it signs here. Both are in
//! files of the scheduler, behind URLs, or in the secret store of DC/OS.

use std::path::Path;
use std::sync::{Mutex, PoisonError};

use etcd_api::sealed::KeptAuthority;
use etcd_config::EtcdOptions;

use super::reading;
use crate::adapters::secrets::{SecretReader, Unusable};

/// Where they are, and what was there last.
pub(super) struct Given {
    /// Options and their values.
    places: Vec<(&'static str, String)>,
    /// Whether members have certificates that were signed elsewhere.
    pub(super) signs_elsewhere: bool,
    found: Mutex<Result<Vec<String>, Unusable>>,
}

impl Given {
    /// Reads nothing yet.
    pub(super) fn new(etcd: &EtcdOptions) -> Option<Self> {
        let places = [
            ("etcd.tls_ca_certificate", &etcd.tls_ca_certificate),
            ("etcd.tls_ca_key", &etcd.tls_ca_key),
        ];
        let places = places.into_iter();
        let places: Vec<(&str, String)> = places
            .filter_map(|(option, place)| Some((option, place.clone()?)))
            .collect();
        let (option, place) = places.first()?;
        let not_yet = Unusable::new(option, place, "it was not fetched yet");
        Some(Given {
            places,
            signs_elsewhere: etcd.tls_certificate.is_some(),
            found: Mutex::new(Err(not_yet)),
        })
    }

    fn are_files(&self) -> bool {
        self.places.iter().all(|(_, place)| place.starts_with('/'))
    }

    /// Fetches them again, unless they are files. What is known stays until there is more.
    ///
    /// # Errors
    ///
    /// Why it is not known whether they have changed.
    pub(super) async fn fetch(&self, secrets: &SecretReader) -> Result<(), Unusable> {
        if self.are_files() {
            return Ok(());
        }
        let mut fetched = Ok(Vec::new());
        for (option, place) in &self.places {
            let text = secrets.read(place).await;
            let text = text.and_then(|it| reading::text(&it));
            fetched = fetched.and_then(|mut texts: Vec<String>| {
                texts.push(text.map_err(|why| Unusable::new(option, place, why))?);
                Ok(texts)
            });
        }
        let mut found = self.found.lock().unwrap_or_else(PoisonError::into_inner);
        let failure = fetched.as_ref().err().cloned();
        if fetched.is_ok() || found.is_err() {
            *found = fetched;
        }
        failure.map_or(Ok(()), Err)
    }

    fn texts(&self) -> Result<Vec<String>, Unusable> {
        if self.are_files() {
            let texts = self.places.iter();
            return texts
                .map(|(option, path)| reading::file(option, Path::new(path)))
                .collect();
        }
        let found = self.found.lock().unwrap_or_else(PoisonError::into_inner);
        found.clone()
    }

    /// The authority, if it signs here.
    pub(super) fn authority(&self) -> Result<Option<KeptAuthority>, Unusable> {
        let Ok([certificate, key]) = <[String; 2]>::try_from(self.texts()?) else {
            return Ok(None);
        };
        let judged = reading::judge(&KeptAuthority { certificate, key });
        let judged = judged.map_err(|wrong| {
            let (option, place) = &self.places[usize::from(wrong.is_key)];
            Unusable::new(option, place, wrong.why)
        });
        judged.map(Some)
    }

    /// The certificates with which clients check members, if others have signed for these.
    pub(super) fn trusted(&self) -> Result<Vec<String>, Unusable> {
        if !self.signs_elsewhere {
            return Ok(Vec::new());
        }
        let texts = self.texts()?;
        let found = reading::certificates_in(&texts[0]);
        if found.is_empty() {
            let (option, place) = &self.places[0];
            return Err(Unusable::new(option, place, "it has no certificate"));
        }
        Ok(found)
    }
}

/// Whether members can use what these options name.
///
/// # Errors
///
/// What is wrong, and what would be right.
pub(crate) async fn validate_given(
    etcd: &EtcdOptions,
    secrets: &SecretReader,
) -> Result<(), Unusable> {
    let Some(given) = Given::new(etcd) else {
        return Ok(());
    };
    given.fetch(secrets).await?;
    given.authority()?;
    given.trusted()?;
    Ok(())
}
