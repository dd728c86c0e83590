//! Edits a bucket policy for `mc anonymous set`. The `mc` in Holdfast's container image is a script
//! that cannot parse JSON, so it calls this command.
//!
//! The statements have the form that MinIO's client writes, so that client and this command can
//! edit each other's statements.

use holdfast_preflight::text::printable;
use holdfast_provision::AnonymousAccess;
use serde_json::{Value, json};

const LIST: &str = "s3:ListBucket";
const PREFIXES: &str = "/Condition/StringEquals/s3:prefix";

#[derive(clap::Args)]
pub(crate) struct AnonymousArgs {
    /// One of private, download, upload and public.
    #[arg(value_parser = AnonymousAccess::parse)]
    access: AnonymousAccess,
    /// BUCKET or BUCKET/PREFIX.
    path: String,
}

/// Reads a policy from standard input, and returns the edited policy. In the input and the output,
/// an empty string means that the bucket has no policy.
pub(crate) fn run(args: &AnonymousArgs) -> Result<String, String> {
    let mut policy = read_policy().map_err(|error| format!("read the bucket policy: {error}"))?;
    let (bucket, prefix) = args.path.split_once('/').unwrap_or((&args.path, ""));
    let mut editor = PolicyEditor {
        statements: items(&policy["Statement"]).to_vec(),
        bucket: format!("arn:aws:s3:::{bucket}"),
        objects: format!("arn:aws:s3:::{bucket}/{prefix}*"),
        prefix,
    };
    editor.clear();
    if let Some(parent) = editor.public_parent().filter(|_| args.access == AnonymousAccess::None) {
        return Err(format!(
            "{} cannot be private while {} is public; make that private, and then publish single \
             prefixes",
            printable(&args.path),
            printable(parent)
        ));
    }
    for resource in editor.wider_grants(args.access) {
        eprintln!("warning: the policy still allows anonymous access to {}", printable(resource));
    }
    if args.access != AnonymousAccess::None {
        editor.grant(args.access);
    }
    if editor.statements.is_empty() {
        return Ok(String::new());
    }
    policy["Statement"] = editor.statements.into();
    Ok(policy.to_string())
}

fn read_policy() -> std::io::Result<Value> {
    let text = std::io::read_to_string(std::io::stdin())?;
    if text.trim().is_empty() {
        return Ok(json!({ "Version": "2012-10-17" }));
    }
    Ok(Value::Object(serde_json::from_str(&text)?))
}

struct PolicyEditor<'a> {
    statements: Vec<Value>,
    /// The ARN of the bucket.
    bucket: String,
    /// The ARN of the objects below the prefix.
    objects: String,
    prefix: &'a str,
}

impl PolicyEditor<'_> {
    /// Removes the access to the prefix, and the bucket actions that no other prefix needs.
    fn clear(&mut self) {
        revoke(&mut self.statements, &AnonymousAccess::Public.actions().1, &self.objects);
        self.statements.retain_mut(|statement| {
            let Some(prefixes) = listed_prefixes(statement, &self.bucket) else { return true };
            *prefixes = without(prefixes, &[self.prefix]);
            !items(prefixes).is_empty()
        });
        let [reads, writes] = ["s3:GetObject", "s3:PutObject"].map(|action| {
            self.statements.iter().any(|it| is_public(it) && contains(&it["Action"], action))
        });
        for (action, is_needed) in [
            (LIST, reads && !self.prefix.is_empty()),
            ("s3:ListBucketMultipartUploads", writes),
            ("s3:GetBucketLocation", reads || writes),
        ] {
            if !is_needed {
                revoke(&mut self.statements, &[action], &self.bucket);
            }
        }
    }

    /// A public resource that contains the whole prefix and more.
    fn public_parent(&self) -> Option<&str> {
        let own = self.objects.trim_end_matches('*');
        let public = self.statements.iter().filter(|it| is_editable(it));
        let mut resources = public.flat_map(|it| items(&it["Resource"])).filter_map(Value::as_str);
        resources.find(|other| {
            other.strip_suffix('*').is_some_and(|start| own != start && own.starts_with(start))
        })
    }

    /// The resources that overlap the prefix, and on which more than `access` is allowed.
    fn wider_grants(&self, access: AnonymousAccess) -> impl Iterator<Item = &str> {
        let (on_bucket, on_objects) = access.actions();
        let wanted = [on_bucket, on_objects].concat();
        let is_wider = move |it: &&Value| without(&it["Action"], &wanted) != json!([]);
        let wider = self.statements.iter().filter(|it| is_public(it)).filter(is_wider);
        let own = self.objects.trim_end_matches('*');
        let resources = wider.flat_map(|it| items(&it["Resource"])).filter_map(Value::as_str);
        resources.filter(move |other| {
            let is_parent = other.split_once('*').is_some_and(|(start, _)| own.starts_with(start));
            is_parent || other.starts_with(own)
        })
    }

    /// Extends existing statements where it can, because a bucket policy is limited to 20 KiB.
    fn grant(&mut self, access: AnonymousAccess) {
        let (on_bucket, on_objects) = access.actions();
        for action in on_bucket {
            if action == LIST && !self.prefix.is_empty() {
                self.allow_listing();
            } else {
                allow(&mut self.statements, &[action], &self.bucket);
            }
        }
        allow(&mut self.statements, &on_objects, &self.objects);
    }

    fn allow_listing(&mut self) {
        let mut statements = self.statements.iter_mut();
        if let Some(prefixes) = statements.find_map(|it| listed_prefixes(it, &self.bucket)) {
            append(prefixes, self.prefix);
            return;
        }
        let mut listing = public_statement(&[LIST], &self.bucket);
        listing["Condition"] = prefix_condition(&json!([self.prefix]));
        self.statements.push(listing);
    }
}

fn allow(statements: &mut Vec<Value>, actions: &[&str], resource: &str) {
    for statement in statements.iter_mut().filter(|it| is_editable(it)) {
        if !actions.iter().all(|action| contains(&statement["Action"], action)) {
            continue;
        }
        if contains(&statement["Resource"], resource) {
            return;
        }
        if items(&statement["Action"]).len() == actions.len() {
            append(&mut statement["Resource"], resource);
            return;
        }
    }
    statements.push(public_statement(actions, resource));
}

/// Revokes `actions` on one resource. A statement keeps its other actions and resources.
fn revoke(statements: &mut Vec<Value>, actions: &[&str], resource: &str) {
    for mut statement in std::mem::take(statements) {
        let is_affected = is_editable(&statement)
            && contains(&statement["Resource"], resource)
            && actions.iter().any(|action| contains(&statement["Action"], action));
        if !is_affected {
            statements.push(statement);
            continue;
        }
        let other_actions = without(&statement["Action"], actions);
        let other_resources = without(&statement["Resource"], &[resource]);
        if !items(&other_resources).is_empty() {
            statement["Resource"] = other_resources;
            statements.push(statement);
            statement = public_statement(&[], resource);
        }
        if !items(&other_actions).is_empty() {
            statement["Action"] = other_actions;
            statements.push(statement);
        }
    }
}

fn public_statement(actions: &[&str], resource: &str) -> Value {
    let everyone = json!({ "AWS": ["*"] });
    json!({ "Effect": "Allow", "Principal": everyone, "Action": actions, "Resource": [resource] })
}

fn prefix_condition(prefixes: &Value) -> Value {
    json!({ "StringEquals": { "s3:prefix": prefixes } })
}

/// The list of prefixes in `statement`, if the statement only lets everyone list those prefixes.
fn listed_prefixes<'s>(statement: &'s mut Value, bucket: &str) -> Option<&'s mut Value> {
    let is_listing = is_public(statement)
        && items(&statement["Action"]) == [LIST]
        && items(&statement["Resource"]) == [bucket]
        && statement["Condition"] == prefix_condition(statement.pointer(PREFIXES)?);
    statement.pointer_mut(PREFIXES).filter(|_| is_listing)
}

fn is_public(statement: &Value) -> bool {
    let principal = &statement["Principal"];
    statement["Effect"] == "Allow" && (principal == "*" || contains(&principal["AWS"], "*"))
}

fn is_editable(statement: &Value) -> bool {
    is_public(statement) && statement["Condition"].is_null() && statement["NotResource"].is_null()
}

/// The items of a list. A policy may write a list of one item as just that item.
fn items(list: &Value) -> &[Value] {
    match list {
        Value::Null => &[],
        Value::Array(items) => items,
        item => std::slice::from_ref(item),
    }
}

fn contains(list: &Value, text: &str) -> bool {
    items(list).iter().any(|item| item == text)
}

fn without(list: &Value, texts: &[&str]) -> Value {
    items(list).iter().filter(|item| !texts.iter().any(|text| *item == text)).cloned().collect()
}

fn append(list: &mut Value, text: &str) {
    *list = items(list).iter().cloned().chain([text.into()]).collect();
}
