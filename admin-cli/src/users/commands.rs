//! The command line of `adminctl user`, `group`, `policy` and `accesskey`.
//!
//! No field here is called `user` or `password`: those are of whoever signs, and hold for all commands.

use std::path::PathBuf;

use clap::{Arg, Args, Subcommand};

/// What can be done about users.
#[derive(Subcommand)]
pub(crate) enum UserCommand {
    /// Every user with his policies and groups.
    List,
    /// One user with his access keys.
    Show {
        /// His name.
        name: String,
    },
    /// Make a user. He may do nothing until he has a policy, by himself or by a group.
    Add {
        /// His name, which is his access key: 3 to 128 characters.
        name: String,
        #[command(flatten)]
        secret: SecretSource,
        /// A policy that he gets. May be given several times.
        #[arg(long = "policy", value_name = "POLICY")]
        policies: Vec<String>,
        /// A group that he comes into. May be given several times.
        #[arg(long = "group", value_name = "GROUP")]
        groups: Vec<String>,
    },
    /// Give a user another secret key. His further access keys keep theirs.
    SetPassword {
        /// His name.
        name: String,
        #[command(flatten)]
        secret: SecretSource,
    },
    /// Let him and his access keys sign again.
    Enable {
        /// His name.
        name: String,
    },
    /// Keep him and his access keys from signing.
    Disable {
        /// His name.
        name: String,
    },
    /// Remove him with his access keys. His buckets stay.
    Remove {
        /// His name.
        name: String,
    },
    /// End all his temporary keys.
    EndSessions {
        /// His name.
        name: String,
    },
    /// Take in users, groups, policies and access keys that MinIO or another cluster has exported. What is here stays.
    Import {
        /// The archive: `mc admin cluster iam export` writes it.
        archive: PathBuf,
        /// What root was called there: his access keys become root's here.
        #[arg(long = "root", value_name = "NAME")]
        roots: Vec<String>,
    },
}

/// Where a secret key comes from: this file, else whoever sits at the terminal. When there is none, one is made and shown
/// once.
#[derive(Args)]
pub(crate) struct SecretSource {
    /// A file whose first line is the secret key; `-`: the standard input.
    #[arg(long, value_name = "FILE")]
    pub(crate) password_file: Option<PathBuf>,
}

/// What can be done about groups.
#[derive(Subcommand)]
pub(crate) enum GroupCommand {
    /// Every group with its members and policies.
    List,
    /// One group.
    Show {
        /// Its name.
        name: String,
    },
    /// Bring users into a group, which is made if there is none.
    Add {
        /// Its name.
        name: String,
        /// Their names.
        #[arg(required = true)]
        users: Vec<String>,
    },
    /// Take users out of a group; without any, remove the group when nobody is in it.
    Remove {
        /// Its name.
        name: String,
        /// Their names.
        users: Vec<String>,
    },
    /// Give members the group's policies again.
    Enable {
        /// Its name.
        name: String,
    },
    /// Take the group's policies away from its members.
    Disable {
        /// Its name.
        name: String,
    },
}

/// What can be done about policies.
#[derive(Subcommand)]
pub(crate) enum PolicyCommand {
    /// Every policy, and who has it.
    List,
    /// The document of a policy.
    Show {
        /// Its name.
        name: String,
    },
    /// Make a policy, or replace it for all who have it.
    Set {
        /// Its name.
        name: String,
        /// A file with the document, JSON as AWS has it; `-`: the standard input.
        file: PathBuf,
    },
    /// Remove a policy that nobody has.
    Remove {
        /// Its name.
        name: String,
    },
    /// Give policies to a user or a group.
    Attach {
        /// Their names.
        #[arg(required = true)]
        policies: Vec<String>,
        /// The user who gets them.
        #[arg(long, value_name = "USER", required_unless_present = "to_group")]
        to: Option<String>,
        /// The group that gets them.
        #[arg(long, value_name = "GROUP", conflicts_with = "to")]
        to_group: Option<String>,
    },
    /// Take policies away from a user or a group.
    Detach {
        /// Their names.
        #[arg(required = true)]
        policies: Vec<String>,
        /// The user who has them.
        #[arg(long, value_name = "USER", required_unless_present = "from_group")]
        from: Option<String>,
        /// The group that has them.
        #[arg(long, value_name = "GROUP", conflicts_with = "from")]
        from_group: Option<String>,
    },
    /// Whether somebody may do something, and what decides it: policies of users, groups and buckets, access control
    /// lists.
    Explain(Explain),
}

/// Who would do what to what.
//
// `--user` is somebody else here than on the rest of the command line. For that, the option of whoever signs has another
// name in this command.
#[derive(Args)]
#[command(arg = Arg::new("user").long("sign-as").hide(true))]
pub(crate) struct Explain {
    /// The user or access key; whoever asks when left out.
    #[arg(long = "user", value_name = "USER")]
    named: Option<String>,
    /// The same as --user.
    #[arg(long = "for", value_name = "USER")]
    pub(crate) whom: Option<String>,
    /// Those who do not sign, instead of a user.
    #[arg(long, conflicts_with = "whom")]
    pub(crate) anonymous: bool,
    /// What he would do: s3:GetObject.
    #[arg(long)]
    pub(crate) action: String,
    /// To what: BUCKET or BUCKET/KEY.
    #[arg(long, default_value = "", hide_default_value = true)]
    pub(crate) resource: String,
    /// The address that he would come from; yours when left out.
    #[arg(long, value_name = "ADDRESS", default_value = "", hide_default_value = true)]
    pub(crate) source_ip: String,
    /// The prefix that he would list.
    #[arg(long, default_value = "", hide_default_value = true)]
    pub(crate) prefix: String,
    /// Where the names of the list end: / for one folder.
    #[arg(long, default_value = "", hide_default_value = true)]
    pub(crate) delimiter: String,
}

impl Explain {
    /// Settles whom it is about. `--user` signs, and is returned, where something else says that, and where he has come
    /// `alone` with his password: scripts may rely on it.
    pub(crate) fn settle(&mut self, alone: bool) -> Option<String> {
        let user = self.named.take()?;
        if alone || self.anonymous || self.whom.is_some() {
            return Some(user);
        }
        self.whom = Some(user);
        None
    }
}

/// What can be done about access keys.
#[derive(Subcommand)]
pub(crate) enum AccessKeyCommand {
    /// Access keys of a user, or all that you may see.
    List {
        /// His name.
        #[arg(value_name = "USER")]
        owner: Option<String>,
    },
    /// One access key with the policy that limits it.
    Show {
        /// The key.
        access_key: String,
    },
    /// Make an access key for an application. Its secret key is shown once.
    Create {
        /// Whose it will be; yours when left out.
        #[arg(value_name = "USER")]
        owner: Option<String>,
        /// When it ends: after a time (90d, 12h), or on a day (2030-12-31). Never when left out.
        #[arg(long, value_name = "TIME")]
        expires: Option<String>,
        /// A file with a policy that limits the key; without it the key may do what its user may.
        #[arg(long, value_name = "FILE")]
        policy: Option<PathBuf>,
        /// What it is for, in at most 32 characters.
        #[arg(long, default_value = "", hide_default_value = true)]
        name: String,
    },
    /// Let it sign again.
    Enable {
        /// The key.
        access_key: String,
    },
    /// Keep it from signing.
    Disable {
        /// The key.
        access_key: String,
    },
    /// Remove it.
    Remove {
        /// The key.
        access_key: String,
    },
}

#[cfg(test)]
mod tests {
    use super::PolicyCommand;
    use crate::{AdminCommand, Arguments};

    /// The story: `policy explain --for bob` signed as bob, for clap takes arguments of one name for one and the same.
    /// Goal: whoever a command is about, the given keys sign. Method: commands that name users.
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

    /// Goal: `policy explain --user` is about that user, and lines that were written when it signed mean the same as then.
    /// Method: who signs and whom it is about, for each way to write it.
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
