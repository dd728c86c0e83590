//! The command line of `adminctl user`, `group`, `policy` and `accesskey`.
//!
//! No field here may be called `user` or `password`. clap would merge it with the global option of
//! that name, which holds the credentials that sign the request.

use std::path::PathBuf;

use clap::{Arg, Args, Subcommand};

/// Manage users.
#[derive(Subcommand)]
pub(crate) enum UserCommand {
    /// List all users with their policies and groups.
    List,
    /// Show a user and their access keys.
    Show {
        /// User name.
        name: String,
    },
    /// Create a user. A new user has no permissions until a policy is attached to them or to one of
    /// their groups.
    Add {
        /// User name, which is also the user's access key (3 to 128 characters).
        name: String,
        #[command(flatten)]
        secret: SecretSource,
        /// Policy to attach to the user. Can be repeated.
        #[arg(long = "policy", value_name = "POLICY")]
        policies: Vec<String>,
        /// Group to add the user to. Can be given up to 1,000 times.
        #[arg(long = "group", value_name = "GROUP")]
        groups: Vec<String>,
        /// Accept the access that buckets already grant to this name, or to a new group's.
        #[arg(long)]
        inherit: bool,
    },
    /// Change a user's secret key. Their additional access keys are not affected.
    SetPassword {
        /// User name.
        name: String,
        #[command(flatten)]
        secret: SecretSource,
    },
    /// Enable a disabled user and their access keys.
    Enable {
        /// User name.
        name: String,
    },
    /// Disable a user and their access keys.
    Disable {
        /// User name.
        name: String,
    },
    /// Delete a user and their access keys. Their buckets are kept.
    Remove {
        /// User name.
        name: String,
    },
    /// Revoke all temporary credentials (STS sessions) of a user.
    EndSessions {
        /// User name.
        name: String,
    },
    /// Give all users and access keys new secret keys after the cluster secret, or a page of the
    /// users' log, was lost. All sessions end. Changes from a lost page on are undone.
    Reset {
        /// Do not ask for confirmation.
        #[arg(long)]
        yes: bool,
    },
    /// Import users, groups, policies and access keys that were exported from MinIO or another
    /// cluster. Existing entries are kept.
    Import {
        /// Archive created by `mc admin cluster iam export`.
        archive: PathBuf,
        /// Name of the root user in the source cluster. That user's access keys are assigned to
        /// this cluster's root user.
        #[arg(long = "root", value_name = "NAME")]
        roots: Vec<String>,
    },
}

/// The secret key is read from this file, or else from the terminal. Without either, a key is
/// generated and shown once.
#[derive(Args)]
pub(crate) struct SecretSource {
    /// Read the secret key from the first line of this file, or from standard input for `-`.
    #[arg(long, value_name = "FILE")]
    pub(crate) password_file: Option<PathBuf>,
}

/// Manage groups.
#[derive(Subcommand)]
pub(crate) enum GroupCommand {
    /// List all groups with their members and policies.
    List,
    /// Show one group.
    Show {
        /// Group name.
        name: String,
    },
    /// Add users to a group. The group is created if it does not exist.
    Add {
        /// Group name.
        name: String,
        /// User names.
        #[arg(required = true)]
        users: Vec<String>,
        /// Accept the access that bucket policies already grant to a new group's name.
        #[arg(long)]
        inherit: bool,
    },
    /// Remove users from a group. Without user names, delete the group, which must be empty.
    Remove {
        /// Group name.
        name: String,
        /// User names.
        users: Vec<String>,
    },
    /// Enable a group, so that its policies apply to its members again.
    Enable {
        /// Group name.
        name: String,
    },
    /// Disable a group, so that its policies no longer apply to its members.
    Disable {
        /// Group name.
        name: String,
    },
}

/// Manage policies.
#[derive(Subcommand)]
pub(crate) enum PolicyCommand {
    /// List all policies and the users and groups that they are attached to.
    List,
    /// Print a policy document.
    Show {
        /// Policy name.
        name: String,
    },
    /// Create a policy, or replace it everywhere it is attached. A new policy follows AWS's rules,
    /// and a replaced one keeps its rules.
    Set {
        /// Policy name.
        name: String,
        /// File with the policy document in AWS IAM JSON format, or `-` for standard input.
        file: PathBuf,
        /// Evaluate the policy by MinIO's rules, as `mc admin policy create` does.
        #[arg(long)]
        minio: bool,
        /// Evaluate the policy by AWS's rules, even if it replaces a policy from MinIO.
        #[arg(long, conflicts_with = "minio")]
        aws: bool,
    },
    /// Delete a policy that is not attached to any user or group.
    Remove {
        /// Policy name.
        name: String,
    },
    /// Attach policies to a user or a group.
    Attach {
        /// Policy names.
        #[arg(required = true)]
        policies: Vec<String>,
        /// User to attach the policies to: a local user, or the login name or DN of an LDAP user.
        #[arg(long, value_name = "USER", required_unless_present = "to_group")]
        to: Option<String>,
        /// Group to attach the policies to: a local group, or the DN of an LDAP group.
        #[arg(long, value_name = "GROUP", conflicts_with = "to")]
        to_group: Option<String>,
    },
    /// Detach policies from a user or a group.
    Detach {
        /// Policy names.
        #[arg(required = true)]
        policies: Vec<String>,
        /// User to detach the policies from.
        #[arg(long, value_name = "USER", required_unless_present = "from_group")]
        from: Option<String>,
        /// Group to detach the policies from.
        #[arg(long, value_name = "GROUP", conflicts_with = "from")]
        from_group: Option<String>,
    },
    /// Explain whether a request would be allowed or denied, and which user policy, group policy,
    /// bucket policy or ACL decides it.
    Explain(Explain),
}

/// The request to evaluate.
//
// In this command, `--user` names the user to evaluate. The global option for the signing user is
// therefore renamed to `--sign-as`.
#[derive(Args)]
#[command(arg = Arg::new("user").long("sign-as").hide(true))]
pub(crate) struct Explain {
    /// User or access key to evaluate. Defaults to the caller.
    #[arg(long = "user", value_name = "USER")]
    named: Option<String>,
    /// Alias for --user.
    #[arg(long = "for", value_name = "USER")]
    pub(crate) whom: Option<String>,
    /// Evaluate an anonymous (unsigned) request instead of a user's.
    #[arg(long, conflicts_with = "whom")]
    pub(crate) anonymous: bool,
    /// Action to evaluate, such as s3:GetObject.
    #[arg(long)]
    pub(crate) action: String,
    /// Resource to evaluate: BUCKET or BUCKET/KEY.
    #[arg(long, default_value = "", hide_default_value = true)]
    pub(crate) resource: String,
    /// Source IP address of the request. Defaults to your own.
    #[arg(long, value_name = "ADDRESS", default_value = "", hide_default_value = true)]
    pub(crate) source_ip: String,
    /// Prefix of a list request.
    #[arg(long, default_value = "", hide_default_value = true)]
    pub(crate) prefix: String,
    /// Delimiter of a list request, such as / to list one directory level.
    #[arg(long, default_value = "", hide_default_value = true)]
    pub(crate) delimiter: String,
}

impl Explain {
    /// Decides whether `--user` names the user to evaluate or the signing user, and returns the
    /// name if it is the signing user's.
    ///
    /// `--user` names the signing user if `--for` or `--anonymous` is given, or if `alone` is set.
    /// `alone` means that no signing user is known, or that the command line has a password but no
    /// other signing user. Scripts may rely on this rule.
    pub(crate) fn resolve_user_option(&mut self, alone: bool) -> Option<String> {
        let user = self.named.take()?;
        if alone || self.anonymous || self.whom.is_some() {
            return Some(user);
        }
        self.whom = Some(user);
        None
    }
}

/// Manage access keys.
#[derive(Subcommand)]
pub(crate) enum AccessKeyCommand {
    /// List a user's access keys, or all access keys that you have permission to see.
    List {
        /// User name.
        #[arg(value_name = "USER")]
        owner: Option<String>,
    },
    /// Show an access key and the policy that restricts it.
    Show {
        /// Access key ID.
        access_key: String,
    },
    /// Create an access key for an application. The secret key is shown only once.
    Create {
        /// User who will own the key. Defaults to the caller.
        #[arg(value_name = "USER")]
        owner: Option<String>,
        /// Expiry, as a duration (90d, 12h) or a date (2030-12-31). By default the key never
        /// expires, except that of an OpenID user, which lasts 90 days.
        #[arg(long, value_name = "TIME")]
        expires: Option<String>,
        /// File with a policy that restricts the key. Without it, the key has all permissions of
        /// its user.
        #[arg(long, value_name = "FILE")]
        policy: Option<PathBuf>,
        /// Name that describes the key's purpose (at most 32 characters).
        #[arg(long, default_value = "", hide_default_value = true)]
        name: String,
    },
    /// Enable a disabled access key.
    Enable {
        /// Access key ID.
        access_key: String,
    },
    /// Disable an access key.
    Disable {
        /// Access key ID.
        access_key: String,
    },
    /// Delete an access key.
    Remove {
        /// Access key ID.
        access_key: String,
    },
}

#[cfg(test)]
mod tests {
    use super::PolicyCommand;
    use crate::{AdminCommand, Arguments};

    /// Goal: the given keys sign a command, whichever user the command is about. clap merges
    /// arguments with the same name, so `policy explain --for bob` could be signed as bob. Method:
    /// commands that name users.
    #[test]
    fn commands_about_users_are_signed_by_the_given_keys() {
        for command in [
            "accesskey create bob",
            "accesskey list bob",
            "group add staff bob",
            "policy attach readonly --to bob",
            "policy explain --for bob --action s3:GetObject --resource b/k",
            "policy explain --user bob --action s3:GetObject --resource b/k",
            "user add bob --password-file -",
        ] {
            let line = format!("adminctl --user ann --password secret {command}");
            let arguments = Arguments::read(line.split(' ')).expect(command);
            let keys = (arguments.user.as_deref(), arguments.password.as_deref());
            assert_eq!(keys, (Some("ann"), Some("secret")), "{command}");
        }
    }

    /// Goal: `policy explain --user` names the user to evaluate, and command lines that use it for
    /// the signing user keep their meaning. Method: check both users for each way to write the
    /// command.
    #[test]
    fn explanations_are_about_the_user_that_is_named() {
        for (options, signs, whom) in [
            ("--user ann --password a policy explain --user bob", "ann", Some("bob")),
            ("--user ann --password a policy explain --for bob", "ann", Some("bob")),
            ("--user ann --password a policy explain", "ann", None),
            ("policy explain --for bob --user ann --password a", "ann", Some("bob")),
            ("policy explain --anonymous --user ann --password a", "ann", None),
            ("policy explain --user ann --password a", "ann", None),
        ] {
            let line = format!("adminctl {options} --action s3:GetObject --resource b/k");
            let arguments = Arguments::read(line.split(' ')).expect(options);
            let AdminCommand::Policy(PolicyCommand::Explain(asked)) = arguments.subject else {
                panic!("{options}")
            };
            let read = (arguments.user.as_deref(), asked.whom.as_deref());
            assert_eq!(read, (Some(signs), whom), "{options}");
        }
    }
}
