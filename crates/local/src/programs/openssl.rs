//! Builds a variant of the Mesos binaries that is linked with the real OpenSSL 1.0.2 instead of
//! stub libraries.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::Result;

use super::{COMPILE_LIMIT, LIBRARY_FILE, MesosPrograms, PROGRAM_FILE};
use crate::cache::fill_once;
use crate::commands::run;
use crate::setup::conda;

impl MesosPrograms {
    /// Returns these binaries linked with OpenSSL, and links them first if that has not been done.
    pub(crate) fn with_openssl(
        &self,
        cache: &Path,
        progress: &dyn Fn(&str),
    ) -> Result<Self> {
        let directory = self.directory.join("tls");
        fill_once(&directory, "links Mesos with OpenSSL", progress, || {
            let openssl = conda::ensure(cache, "openssl", "1.0.2u", progress)?;
            fs::create_dir(directory.join("lib"))?;
            for file in [
                PROGRAM_FILE,
                &format!("lib/{LIBRARY_FILE}"),
                "lib/libcurl.so.4",
            ] {
                fs::hard_link(self.directory.join(file), directory.join(file))?;
            }
            // Mesos requires Ubuntu's symbol versions, so reuse the version scripts of the stub
            // libraries.
            for (name, dependency) in
                [("libcrypto", "-ldl"), ("libssl", "libcrypto.so.1.0.0")]
            {
                let soname = format!("{name}.so.1.0.0");
                let mut link = Command::new("gcc");
                link.current_dir(directory.join("lib"))
                    .args(["-shared", "-o", &soname])
                    .arg(format!("-Wl,-soname,{soname},-Bsymbolic,--whole-archive"))
                    .arg(format!("-Wl,--version-script=../../source/{soname}.map"))
                    .arg(openssl.join(format!("lib/{name}.a")))
                    .args(["-Wl,--no-whole-archive", dependency]);
                run(
                    link,
                    "link OpenSSL",
                    COMPILE_LIMIT,
                    &directory.join("link.log"),
                )?;
            }
            Ok(())
        })?;
        Ok(MesosPrograms { directory })
    }
}
