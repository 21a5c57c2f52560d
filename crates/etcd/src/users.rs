//! Enables, disables and inspects etcd's authentication.

use etcd_client::UserAddOptions;

use crate::EtcdError;
use crate::member::MemberClient;

/// The name of etcd's superuser, and of its role.
const ROOT: &str = "root";

/// A nonexistent user, whose login reveals whether authentication is enabled. etcd rejects the
/// login before it reads a user record, on which 3.4.0 to 3.4.3 can panic (etcd#11405).
const PROBE_USER: &str = "etcd-mesos-auth-probe";

/// The result of a login attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LoginResult {
    Accepted,
    Refused,
    AuthDisabled,
}

impl MemberClient {
    /// Returns whether authentication is enabled, by attempting a login. This is for etcd 3.4,
    /// which lacks [`MemberClient::auth_status`]. With authentication enabled, etcd logs the failed
    /// login.
    ///
    /// # Errors
    ///
    /// [`EtcdError::NoQuorum`], or any other error from etcd.
    pub async fn requires_login(&self) -> Result<bool, EtcdError> {
        Ok(self.log_in(PROBE_USER, "").await? != LoginResult::AuthDisabled)
    }

    /// Returns whether etcd rejects this password for `root`. It is always `false` while
    /// authentication is disabled.
    ///
    /// # Errors
    ///
    /// [`EtcdError::NoQuorum`], or any other error from etcd.
    pub async fn refuses_root_password(&self, password: &str) -> Result<bool, EtcdError> {
        Ok(self.log_in(ROOT, password).await? == LoginResult::Refused)
    }

    /// Disables etcd's authentication.
    ///
    /// # Errors
    ///
    /// [`EtcdError::NoQuorum`], or any other error from etcd.
    pub async fn disable_authentication(&self) -> Result<(), EtcdError> {
        let mut auth = self.client.auth_client();
        self.change("auth disable", auth.auth_disable()).await
    }

    /// Enables etcd's authentication, with a user `root` that has all rights. Clients authenticate
    /// as `root` with a certificate for that name, or with `password` if one is given. If
    /// authentication is already enabled, the password of `root` is changed to `password` if it
    /// differs.
    ///
    /// # Errors
    ///
    /// [`EtcdError::NoQuorum`], or any other error from etcd.
    pub async fn enable_authentication(
        &self,
        password: Option<&str>,
    ) -> Result<(), EtcdError> {
        let mut auth = self.client.auth_client();
        if let Some(password) = password {
            let mut login = self.log_in(ROOT, password).await?;
            if login == LoginResult::Refused {
                let change = auth.user_change_password(ROOT, password);
                self.change("user passwd", change).await?;
                login = self.log_in(ROOT, password).await?;
            }
            match login {
                LoginResult::Accepted => return Ok(()),
                // A user that was created without a password can never get one. `root` has to be
                // created again, which etcd allows only while authentication is disabled.
                LoginResult::Refused => self.disable_authentication().await?,
                LoginResult::AuthDisabled => {}
            }
            let deleted = self.change("user delete", auth.user_delete(ROOT));
            ignore_error(deleted.await, "user name not found")?;
        }
        let options = UserAddOptions::new();
        let options = match password {
            Some(_) => options,
            None => options.with_no_pwd(),
        };
        let add = auth.user_add(ROOT, password.unwrap_or_default(), Some(options));
        ignore_already_exists(self.change("user add", add).await)?;
        ignore_already_exists(self.change("role add", auth.role_add(ROOT)).await)?;
        let grant = auth.user_grant_role(ROOT, ROOT);
        self.change("user grant-role", grant).await?;
        self.change("auth enable", auth.auth_enable()).await
    }

    /// Returns the name of every user except `root`, each with whether any of its roles grants a
    /// permission.
    ///
    /// # Errors
    ///
    /// If a request to etcd fails.
    pub async fn users(&self) -> Result<Vec<(String, bool)>, EtcdError> {
        let mut auth = self.client.auth_client();
        let limit = self.limits.quorum;
        let mut users = Vec::new();
        let list = self.bounded("user list", limit, auth.user_list()).await?;
        for name in list.users().iter().filter(|name| *name != ROOT) {
            let mut has_access = false;
            let user = self.bounded("user get", limit, auth.user_get(name)).await?;
            for role in user.roles() {
                has_access |= role == ROOT || {
                    let role =
                        self.bounded("role get", limit, auth.role_get(role)).await?;
                    !role.permissions().is_empty()
                };
            }
            users.push((name.clone(), has_access));
        }
        Ok(users)
    }

    /// Attempts a login only to learn its result. The client does not keep the token.
    async fn log_in(&self, user: &str, password: &str) -> Result<LoginResult, EtcdError> {
        let mut auth = self.client.auth_client();
        let login = auth.authenticate(user.to_owned(), password.to_owned());
        let login = self.bounded("authenticate", self.limits.quorum, login);
        let Err(error) = login.await else {
            return Ok(LoginResult::Accepted);
        };
        let why = error.to_string();
        if why.contains("authentication is not enabled") {
            Ok(LoginResult::AuthDisabled)
        } else if why.contains("authentication failed") {
            Ok(LoginResult::Refused)
        } else {
            Err(error)
        }
    }
}

/// Treats the error that the user or role already exists as success.
fn ignore_already_exists(added: Result<(), EtcdError>) -> Result<(), EtcdError> {
    ignore_error(added, "already exists")
}

/// Treats an error whose message contains `expected_text` as success.
fn ignore_error(
    result: Result<(), EtcdError>,
    expected_text: &str,
) -> Result<(), EtcdError> {
    match result {
        Err(error) if !error.to_string().contains(expected_text) => Err(error),
        _ => Ok(()),
    }
}
