//! Converts what earlier releases have stored.

mod backup_state;
