//! Who may use the API. The API can read and destroy all data, so it requires a token,
//! and the log warns if it does not.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use axum::http::{HeaderMap, Method, header};
use etcd_api::requests::Scope;
use etcd_api::requests::{self, catalog};
use etcd_config::load::nearest_word;
use etcd_config::text_file;
use rustix::process::{getegid, geteuid};
use sha2::{Digest, Sha256};

use super::admin_router::AdminRouter;
use super::refusal::Refusal;
use crate::adapters::credential_file::CredentialFile;
use crate::adapters::retired_secrets::{RevokedSecrets, TokenId};
use crate::state::commands::Actor;

/// Shorter tokens can be tried out over a network.
const SHORTEST_TOKEN: usize = 16;

/// As long as an e-mail address that a person would type.
const LONGEST_NAME: usize = 64;

/// Who may do what.
#[derive(Debug)]
pub(crate) enum Access {
    /// Every client may do everything.
    Open,
    /// Clients with one of these tokens, and with certificates.
    Tokens(Vec<Token>),
    /// Clients that may use the service on DC/OS.
    Dcos(AdminRouter),
}

/// A token, of which only the checksum is kept: it cannot be logged by mistake,
/// and comparing checksums tells nothing about how much of a guess was right.
#[derive(Debug)]
pub(crate) struct Token {
    digest: [u8; 32],
    id: TokenId,
    /// What it allows.
    scope: Scope,
    /// Who is said to have asked.
    holder: Actor,
    /// The file that it is from. Its current content replaces the tokens of the start.
    file: Option<Arc<TokenFile>>,
}

#[derive(Debug)]
struct TokenFile {
    tokens: Arc<CredentialFile<Vec<Token>>>,
    /// Revoked tokens, which are rejected even if the token file has them.
    revoked: RevokedSecrets,
}

/// The token file cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TokenFileError {
    /// It cannot be read.
    #[error("cannot read the token file {} (scheduler.token_file): {why}", .path.display())]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// What the system said, or what is in it.
        why: io::Error,
    },
    /// A line is no token. What it says is not repeated here.
    #[error(
        "line {line} of the token file {} is wrong: {why}. Write one `read:TOKEN NAME`, \
         `operate:TOKEN NAME` or `write:TOKEN NAME` on each line; the name is optional",
        .path.display()
    )]
    BadLine {
        /// The file.
        path: PathBuf,
        /// The line, from 1.
        line: usize,
        /// What is wrong.
        why: String,
    },
    /// The file has no token, so no client could do anything.
    #[error(
        "the token file {} contains no token. Add a line such as `write:TOKEN`",
        .path.display()
    )]
    Empty {
        /// The file.
        path: PathBuf,
    },
}

impl Access {
    /// Reads tokens from a file with one `read:TOKEN`, `operate:TOKEN` or `write:TOKEN` on each
    /// line. A token without a prefix may write. A name may follow after a space; events show
    /// it. Empty lines and lines that start with `#` are skipped. Changes of the file apply at once.
    /// The tokens that `revoked` has at the time of a request are rejected.
    ///
    /// # Errors
    ///
    /// When the file cannot be read, holds a bad line, or no token.
    pub(crate) fn from_file(
        path: &Path,
        revoked: RevokedSecrets,
    ) -> Result<Self, TokenFileError> {
        let mut tokens = read_tokens(path)?;
        let metadata = fs::metadata(path).map_err(|why| TokenFileError::Unreadable {
            path: path.to_owned(),
            why,
        })?;
        let is_owner = metadata.uid() == geteuid().as_raw();
        if let Some(change) = advised_chmod(
            metadata.mode(),
            is_owner,
            metadata.gid() == getegid().as_raw(),
        ) {
            tracing::warn!(
                file = %path.display(),
                "other users of this machine can read the token file; {change}"
            );
        }
        if tokens.is_empty() {
            return Err(TokenFileError::Empty {
                path: path.to_owned(),
            });
        }
        // From now on, an empty file revokes all tokens.
        let owned = path.to_owned();
        let reload = move || match fs::read(&owned) {
            Ok(bytes) if bytes.trim_ascii().is_empty() => Ok(Vec::new()),
            _ => read_tokens(&owned).map_err(|error| error.to_string()),
        };
        let file = Arc::new(TokenFile {
            tokens: CredentialFile::new(
                vec![path.to_owned()],
                read_tokens(path)?,
                reload,
            ),
            revoked,
        });
        for token in &mut tokens {
            token.file = Some(Arc::clone(&file));
        }
        Ok(Access::Tokens(tokens))
    }

    pub(crate) fn token_file(&self) -> Option<&CredentialFile<Vec<Token>>> {
        match self {
            Access::Tokens(tokens) => Some(&tokens.first()?.file.as_ref()?.tokens),
            Access::Open | Access::Dcos(_) => None,
        }
    }

    /// Says in the log what holds. Called when the API starts to listen.
    pub(crate) async fn announce(&self) {
        match self {
            Access::Open => tracing::warn!(
                "THE API IS OPEN: anyone who can connect to it can read and destroy all \
                 data. Set scheduler.token_file to require a token."
            ),
            Access::Tokens(tokens) => {
                tracing::info!(tokens = tokens.len(), "the API requires a token");
            }
            Access::Dcos(admin_router) => {
                tracing::info!("DC/OS decides who may use the API");
                admin_router.look_for_logins().await;
            }
        }
    }

    /// What operators should change.
    pub(crate) fn warning(&self) -> Option<String> {
        match self {
            Access::Dcos(admin_router) => admin_router.warning().map(str::to_owned),
            Access::Open | Access::Tokens(_) => None,
        }
    }

    /// Who asks and what they may, or why they may not.
    pub(crate) async fn judge(
        &self,
        needed: Scope,
        path: &str,
        token: Option<&str>,
    ) -> Result<(Actor, Scope), Refusal> {
        let tokens = match self {
            _ if needed == Scope::Public => return Ok((Actor::anonymous(), needed)),
            Access::Open => return Ok((Actor::anonymous(), Scope::Write)),
            Access::Dcos(admin_router) => {
                let actor = admin_router.judge(path, token).await?;
                return Ok((actor, Scope::Write));
            }
            Access::Tokens(tokens) => tokens,
        };
        let given = token.ok_or(Refusal::NoToken)?;
        let file = tokens.first().and_then(|token| token.file.as_deref());
        let current = file.map(|file| file.tokens.current());
        let token = find(current.as_deref().unwrap_or(tokens), given)
            .filter(|token| file.is_none_or(|file| !file.revoked.has_token(token.id)))
            .max_by_key(|token| token.scope)
            .ok_or(Refusal::WrongToken)?;
        judge_scope(token.scope, needed)?;
        Ok((token.holder.clone(), token.scope))
    }
}

fn read_tokens(path: &Path) -> Result<Vec<Token>, TokenFileError> {
    let text = text_file::read(path).map_err(|why| TokenFileError::Unreadable {
        path: path.to_owned(),
        why,
    })?;
    let mut tokens = Vec::new();
    for (number, line) in (1..).zip(text.lines()) {
        let line = line.trim();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let token = parse_token(line, number).map_err(|why| TokenFileError::BadLine {
            path: path.to_owned(),
            line: number,
            why,
        })?;
        tokens.push(token);
    }
    Ok(tokens)
}

/// How to hide a file from other users so that the scheduler can still read it. `None` if it is hidden.
fn advised_chmod(mode: u32, is_owner: bool, is_own_group: bool) -> Option<&'static str> {
    let others = if is_own_group { 0o004 } else { 0o044 };
    if mode & others == 0 {
        None
    } else if is_owner {
        Some("run `chmod 600` on it")
    } else {
        Some("give it the scheduler's group with `chgrp`, and run `chmod 640` on it")
    }
}

/// Whether somebody may do what only these may do.
pub(crate) fn judge_scope(has: Scope, needed: Scope) -> Result<(), Refusal> {
    match has {
        _ if has >= needed => Ok(()),
        Scope::Public | Scope::Read => Err(Refusal::ReadOnlyToken),
        Scope::Operate | Scope::Write => Err(Refusal::NotForData),
    }
}

/// The name in a certificate can begin as a line of the token file does.
pub(crate) fn scope_of_certificate(name: &str) -> Scope {
    match name.split_once(':') {
        Some(("read", _)) => Scope::Read,
        Some(("operate", _)) => Scope::Operate,
        _ => Scope::Write,
    }
}

/// The scope that a request needs, by the path of its route. A route without a request type is closed.
pub(crate) fn needed_scope(method: &Method, route: Option<&str>) -> Scope {
    // Without such a path or method, the answer says only that.
    let Some(path) = route else {
        return Scope::Read;
    };
    let method = requests::Method::from_http_method(method.as_str());
    match method.and_then(|method| catalog::find(method, path)) {
        Some(route) => route.scope,
        None if catalog::all().iter().any(|other| other.route.path == path) => {
            Scope::Read
        }
        None => Scope::Write,
    }
}

/// `Authorization: Bearer X`, or DC/OS' `Authorization: token=X`.
pub(crate) fn given_token(headers: &HeaderMap) -> Option<&str> {
    let value = headers.get(header::AUTHORIZATION)?.to_str().ok()?.trim();
    if let Some(token) = value.strip_prefix("token=") {
        return Some(token.trim());
    }
    let (scheme, token) = value.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}

/// Compares with every token to the end, whichever fits. A token may stand in the file with several scopes.
fn find<'a>(tokens: &'a [Token], given: &str) -> impl Iterator<Item = &'a Token> {
    let digest = digest(given);
    let fits =
        move |token: &&Token| verify_slices_are_equal(&token.digest, &digest).is_ok();
    tokens.iter().filter(fits)
}

fn parse_token(line: &str, number: usize) -> Result<Token, String> {
    let (scope, rest) = match line.split_once(':') {
        None => (Scope::Write, line),
        Some(("write", rest)) => (Scope::Write, rest),
        Some(("read", rest)) => (Scope::Read, rest),
        Some(("operate", rest)) => (Scope::Operate, rest),
        Some((other, _)) => {
            return Err(match nearest_word(other, &["read", "operate", "write"]) {
                Some(meant) => format!("it must start with `{meant}:`"),
                None => "a line starts with `read:`, `operate:`, `write:` or the token"
                    .to_owned(),
            });
        }
    };
    let mut words = rest.split_whitespace();
    let token = words.next().unwrap_or_default();
    let name = words.next();
    if words.next().is_some() {
        return Err("the token or the name contains spaces".to_owned());
    }
    if token.len() < SHORTEST_TOKEN {
        return Err(format!(
            "the token is shorter than {SHORTEST_TOKEN} characters"
        ));
    }
    if !token.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err("the token contains characters that are not ASCII".to_owned());
    }
    let holder = match name {
        None => Actor::named(&format!("token-on-line-{number}")),
        Some(name) if is_name(name) => Actor::named(name),
        Some(_) => {
            return Err(format!(
                "the name must have at most {LONGEST_NAME} characters of A-Z a-z 0-9 . _ @ -"
            ));
        }
    };
    Ok(Token {
        digest: digest(token),
        id: TokenId::of_line(line),
        scope,
        holder,
        file: None,
    })
}

/// Names go into logs and events as they are.
pub(crate) fn is_name(name: &str) -> bool {
    name.len() <= LONGEST_NAME
        && name
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"._@-".contains(&byte))
}

fn digest(token: &str) -> [u8; 32] {
    Sha256::digest(token.as_bytes()).into()
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderValue;

    use super::*;

    #[test]
    fn the_advice_for_a_token_file_never_locks_the_scheduler_out() {
        // As the Debian package installs it.
        assert_eq!(advised_chmod(0o640, false, true), None);
        assert_eq!(advised_chmod(0o600, true, false), None);
        assert!(advised_chmod(0o640, true, false).unwrap().contains("600"));
        assert!(advised_chmod(0o644, false, true).unwrap().contains("640"));
        assert!(
            advised_chmod(0o644, false, false)
                .unwrap()
                .contains("chgrp")
        );
    }

    fn tokens(text: &str) -> Result<Access, TokenFileError> {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("tokens");
        fs::write(&file, text).unwrap();
        Access::from_file(&file, RevokedSecrets::default())
    }

    #[tokio::test]
    async fn changes_of_the_token_file_apply_at_once() {
        const OLD: &str = "old-old-old-old-old";
        const NEW: &str = "new-new-new-new-new-new";
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, OLD).unwrap();
        let access = Access::from_file(file.path(), RevokedSecrets::default()).unwrap();
        for (content, accepted, is_usable) in [
            (Some(OLD), Some(OLD), true),
            (Some(NEW), Some(NEW), true),
            (Some("write:short"), Some(NEW), false),
            (None, Some(NEW), false),
            (Some(""), None, true),
            (Some(OLD), Some(OLD), true),
        ] {
            match content {
                Some(content) => fs::write(&file, content).unwrap(),
                None => fs::remove_file(&file).unwrap(),
            }
            for token in [Some(OLD), Some(NEW), None] {
                let is_accepted = access.judge(Scope::Read, "", token).await.is_ok();
                assert_eq!(
                    is_accepted,
                    token.is_some() && token == accepted,
                    "{content:?}, {token:?}"
                );
            }
            assert_eq!(
                access.token_file().unwrap().failure().is_none(),
                is_usable,
                "{content:?}"
            );
        }
    }

    #[test]
    fn token_files() {
        #[track_caller]
        fn check(text: &str, expected: &str) {
            let found = match tokens(text) {
                Ok(Access::Open | Access::Dcos(_)) => "open".to_owned(),
                Ok(Access::Tokens(tokens)) => {
                    let lines: Vec<String> = tokens
                        .iter()
                        .map(|token| format!("{:?} {}", token.scope, token.holder))
                        .collect();
                    lines.join(", ")
                }
                Err(error) => error.to_string(),
            };
            assert!(found.contains(expected), "{text:?}: {found}");
            // Whatever is wrong with a token, it is not printed.
            assert!(!found.contains("secret"), "{found}");
        }
        check("secret-secret-secret\n", "Write token-on-line-1");
        check(
            "# ours\n\nread:secret-secret-secret\nwrite: secret-secret-secre2\n",
            "Read token-on-line-3, Write token-on-line-4",
        );
        check(
            "write:secret-secret-secret  alice@example.com\n\
             secret-secret-secre2 cron\n",
            "Write alice@example.com, Write cron",
        );
        check("secret-secret-secret al!ce", "the name must have");
        check("", "it is empty");
        check("\u{feff}write:secret-secret-secret anna\r\n", "Write anna");
        check("Wrote:secret-secret-secret", "it must start with `write:`");
        check("# nothing\n", "contains no token");
        check("read:secret", "line 1");
        check("read:secret", "shorter than 16");
        check("\nadmin:secret-secret-secret", "line 2");
        check("secret secret secret", "contains spaces");
        assert!(matches!(
            Access::from_file(Path::new("/nowhere/tokens"), RevokedSecrets::default()),
            Err(TokenFileError::Unreadable { .. })
        ));
    }

    #[tokio::test]
    async fn verdicts() {
        let access = tokens(
            "read:read-read-read-read robot\nwrite:write-write-write alice\n\
                    operate:operate-operate-1 night-shift",
        )
        .unwrap();
        async fn check(
            access: &Access,
            (method, route): (Method, &str),
            header: Option<&'static str>,
            expected: Result<&str, &str>,
        ) {
            let mut headers = HeaderMap::new();
            if let Some(value) = header {
                headers.insert(header::AUTHORIZATION, HeaderValue::from_static(value));
            }
            let route = Some(route).filter(|route| !route.is_empty());
            let needed = needed_scope(&method, route);
            let found = access.judge(needed, "", given_token(&headers));
            assert_eq!(
                found
                    .await
                    .map(|(actor, _)| actor)
                    .map_err(|refusal| format!("{refusal:?}")),
                expected.map(Actor::named).map_err(str::to_owned),
                "{method} {route:?} {header:?}"
            );
        }
        let [no_token, wrong_token, read_only, not_for_data] =
            ["NoToken", "WrongToken", "ReadOnlyToken", "NotForData"].map(Err);
        let read = Some("Bearer read-read-read-read");
        let write = Some("Bearer write-write-write");
        let operate = Some("Bearer operate-operate-1");
        let get = |route| (Method::GET, route);
        let post = |route| (Method::POST, route);
        let status = "/v1/status";
        let restart = "/v1/pod/{pod}/restart";
        let options = "/v1/configurations/target";
        for (request, header, expected) in [
            (get(status), None, no_token),
            (get(status), read, Ok("robot")),
            (get(status), write, Ok("alice")),
            (get(status), operate, Ok("night-shift")),
            (get(status), Some("bearer read-read-read-read"), Ok("robot")),
            (get(status), Some("token=read-read-read-read"), Ok("robot")),
            (get(status), Some("Basic read-read-read-read"), no_token),
            (get(status), Some("read-read-read-read"), no_token),
            (get(status), Some("Bearer read-read-read-rea"), wrong_token),
            (get(status), Some("Bearer "), no_token),
            ((Method::HEAD, status), read, Ok("robot")),
            (post(restart), None, no_token),
            (post(restart), read, read_only),
            (post(restart), operate, Ok("night-shift")),
            (post("/v1/uninstall"), operate, not_for_data),
            (post("/v1/uninstall"), write, Ok("alice")),
            ((Method::PUT, options), operate, not_for_data),
            ((Method::PUT, options), write, Ok("alice")),
            (get(options), operate, Ok("night-shift")),
            // Read, and yet all data.
            (get("/v1/snapshot"), operate, not_for_data),
            (get("/v1/snapshot"), read, read_only),
            ((Method::HEAD, "/v1/snapshot"), read, read_only),
            (get("/v1/backups/{id}/keys"), operate, not_for_data),
            (get("/v1/backups/{id}/key"), operate, not_for_data),
            (get("/v1/backups/{id}/diff"), operate, not_for_data),
            (get("/v1/backups/history"), operate, not_for_data),
            (post("/v1/backups/{backup}/restore"), operate, not_for_data),
            (get("/v1/partial-restore"), operate, not_for_data),
            // Names of prefixes, and no values.
            (get("/v1/usage"), operate, Ok("night-shift")),
            (get("/v1/usage"), read, read_only),
            (get("/page/usage"), read, read_only),
            (get("/v1/livez"), None, Ok("anonymous")),
            // No such path, and no such method.
            (get(""), None, no_token),
            (get(""), read, Ok("robot")),
            (get(restart), read, Ok("robot")),
            // A route that the table does not have yet.
            (get("/v1/new"), operate, not_for_data),
            (get("/v1/new"), write, Ok("alice")),
        ] {
            check(&access, request, header, expected).await;
        }
        check(&Access::Open, post(restart), None, Ok("anonymous")).await;
    }

    #[test]
    fn certificates_can_say_what_their_holders_may_do() {
        assert_eq!(scope_of_certificate("read:grafana"), Scope::Read);
        assert_eq!(scope_of_certificate("operate:night-shift"), Scope::Operate);
        assert_eq!(scope_of_certificate("alice"), Scope::Write);
    }
}
