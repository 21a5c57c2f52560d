//! Switches etcd's own users on and off.

use etcd_client::UserAddOptions;

use crate::EtcdError;
use crate::member::MemberClient;

/// The user and the role that may do everything.
const ROOT: &str = "root";

/// A user that does not exist. etcd refuses it before it reads a user's record, on which 3.4.0 to 3.4.3 can panic
/// (etcd#11405).
const PROBE_USER: &str = "etcd-mesos-auth-probe";

/// What became of a login.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Login {
    Works,
    Refused,
    UsersAreOff,
}

impl MemberClient {
    /// Whether authentication is enabled, for etcd 3.4, which lacks [`MemberClient::auth_status`]. If it is,
    /// etcd logs a failed login.
    ///
    /// # Errors
    ///
    /// [`EtcdError::NoQuorum`]; any other refusal of etcd.
    pub async fn requires_login(&self) -> Result<bool, EtcdError> {
        Ok(self.log_in(PROBE_USER, "").await? != Login::UsersAreOff)
    }

    /// Whether etcd refuses this password of `root`. With authentication disabled, it refuses none.
    ///
    /// # Errors
    ///
    /// [`EtcdError::NoQuorum`]; any other refusal of etcd.
    pub async fn refuses_root_password(&self, password: &str) -> Result<bool, EtcdError> {
        Ok(self.log_in(ROOT, password).await? == Login::Refused)
    }

    /// Switches etcd's own users off.
    ///
    /// # Errors
    ///
    /// [`EtcdError::NoQuorum`]; any other refusal of etcd.
    pub async fn disable_authentication(&self) -> Result<(), EtcdError> {
        let mut auth = self.client.auth_client();
        self.change("auth disable", auth.auth_disable()).await
    }

    /// Switches etcd's own users on. The user `root` then has all rights. It needs a certificate
    /// with this name, or the password if there is one. If the users are on, `root` gets this
    /// password unless it has it.
    ///
    /// # Errors
    ///
    /// [`EtcdError::NoQuorum`]; any other refusal of etcd.
    pub async fn enable_authentication(
        &self,
        password: Option<&str>,
    ) -> Result<(), EtcdError> {
        let mut auth = self.client.auth_client();
        if let Some(password) = password {
            let mut login = self.log_in(ROOT, password).await?;
            if login == Login::Refused {
                let change = auth.user_change_password(ROOT, password);
                self.change("user passwd", change).await?;
                login = self.log_in(ROOT, password).await?;
            }
            match login {
                Login::Works => return Ok(()),
                // A user that was made without a password never gets one. It has to be made
                // again, which etcd allows only while the users are off.
                Login::Refused => self.disable_authentication().await?,
                Login::UsersAreOff => {}
            }
            let deleted = self.change("user delete", auth.user_delete(ROOT));
            unless(deleted.await, "user name not found")?;
        }
        let options = UserAddOptions::new();
        let options = match password {
            Some(_) => options,
            None => options.with_no_pwd(),
        };
        let add = auth.user_add(ROOT, password.unwrap_or_default(), Some(options));
        unless_known(self.change("user add", add).await)?;
        unless_known(self.change("role add", auth.role_add(ROOT)).await)?;
        let grant = auth.user_grant_role(ROOT, ROOT);
        self.change("user grant-role", grant).await?;
        self.change("auth enable", auth.auth_enable()).await
    }

    /// All users but `root`, each with whether one of its roles permits anything.
    ///
    /// # Errors
    ///
    /// Any refusal of etcd.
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

    /// Logs in, which changes nothing.
    async fn log_in(&self, user: &str, password: &str) -> Result<Login, EtcdError> {
        let mut auth = self.client.auth_client();
        let login = auth.authenticate(user.to_owned(), password.to_owned());
        let login = self.bounded("authenticate", self.limits.quorum, login);
        let Err(error) = login.await else {
            return Ok(Login::Works);
        };
        let why = error.to_string();
        if why.contains("authentication is not enabled") {
            Ok(Login::UsersAreOff)
        } else if why.contains("authentication failed") {
            Ok(Login::Refused)
        } else {
            Err(error)
        }
    }
}

/// Success, also if the user or role was there before.
fn unless_known(added: Result<(), EtcdError>) -> Result<(), EtcdError> {
    unless(added, "already exists")
}

/// The result, but an error with these words is none.
fn unless(result: Result<(), EtcdError>, words: &str) -> Result<(), EtcdError> {
    match result {
        Err(error) if !error.to_string().contains(words) => Err(error),
        _ => Ok(()),
    }
}
