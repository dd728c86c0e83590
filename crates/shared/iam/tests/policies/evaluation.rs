//! Policies are evaluated as the IAM User Guide specifies. The tables have one case on each line.
//!
//! Sources: "Policy evaluation logic", "Condition operators", "Multivalued context keys",
//! "Variables and tags", "Principal", and the S3 User Guide's "The meaning of public".

use crate::support::{Known, rows};
use holdfast_iam::{
    Effect, ExplainedPolicy, PermissionQuery, Policies, Policy, PolicyKind, Principal, decide,
};

/// The outcome of an Allow with a condition, for the request's values of the key: a comma-separated
/// list, `-` for none, or `""` for an empty value.
const CONDITIONS: &str = r#"
    operator                        | policy                   | request          | met
    StringEquals                    | "home/"                  | home/            | yes
    StringEquals                    | "home/"                  | Home/            | no
    StringEquals                    | "home/*"                 | home/a           | no
    StringEquals                    | "home/*"                 | home/*           | yes
    StringEquals                    | ["a", "b"]               | b                | yes
    StringEquals                    | ""                       | ""               | yes
    StringEquals                    | "home/"                  | -                | no
    StringNotEquals                 | "home/"                  | home/            | no
    StringNotEquals                 | "home/"                  | other/           | yes
    StringNotEquals                 | ["a", "b"]               | b                | no
    StringNotEquals                 | ["a", "b"]               | c                | yes
    StringNotEquals                 | "home/"                  | -                | yes
    StringEqualsIgnoreCase          | "Straße"                 | STRAßE           | yes
    StringEqualsIgnoreCase          | "home"                   | house            | no
    StringEqualsIgnoreCase          | "home"                   | -                | no
    StringNotEqualsIgnoreCase       | "home"                   | HOME             | no
    StringNotEqualsIgnoreCase       | "home"                   | house            | yes
    StringNotEqualsIgnoreCase       | "home"                   | -                | yes
    StringLike                      | "home/*"                 | home/a/b         | yes
    StringLike                      | "home/?"                 | home/é           | yes
    StringLike                      | "home/?"                 | home/            | no
    StringLike                      | "home/*"                 | -                | no
    StringNotLike                   | "home/*"                 | home/a           | no
    StringNotLike                   | "home/*"                 | other/a          | yes
    StringNotLike                   | "home/*"                 | -                | yes
    NumericEquals                   | 10                       | 10.0             | yes
    NumericEquals                   | "10"                     | 11               | no
    NumericEquals                   | "10"                     | ten              | no
    NumericEquals                   | "10"                     | -                | no
    NumericNotEquals                | "10"                     | 10               | no
    NumericNotEquals                | "10"                     | 11               | yes
    NumericNotEquals                | "10"                     | -                | yes
    NumericLessThan                 | "10"                     | 9                | yes
    NumericLessThan                 | "10"                     | 10               | no
    NumericLessThan                 | "10"                     | -                | no
    NumericLessThanEquals           | "10"                     | 10               | yes
    NumericLessThanEquals           | "10"                     | 10.5             | no
    NumericLessThanEquals           | "10"                     | -                | no
    NumericGreaterThan              | "10"                     | 100              | yes
    NumericGreaterThan              | "10"                     | 10               | no
    NumericGreaterThan              | "10"                     | -                | no
    NumericGreaterThanEquals        | "10"                     | 10               | yes
    NumericGreaterThanEquals        | "10"                     | 9                | no
    NumericGreaterThanEquals        | "10"                     | -                | no
    DateEquals                      | "2030-01-01T00:00:00Z"   | 1893456000       | yes
    DateEquals                      | "2030-01-01"             | 2030-01-02       | no
    DateEquals                      | "2030-01-01"             | -                | no
    DateNotEquals                   | "2030-01-01"             | 2030-01-01       | no
    DateNotEquals                   | "2030-01-01"             | 2030-01-02       | yes
    DateNotEquals                   | "2030-01-01"             | -                | yes
    DateLessThan                    | "2030-01-01"             | 2029-12-31       | yes
    DateLessThan                    | "2030-01-01"             | 2030-01-01       | no
    DateLessThan                    | "2030-01-01"             | -                | no
    DateLessThanEquals              | "2030-01-01"             | 2030-01-01       | yes
    DateLessThanEquals              | "2030-01-01"             | 2030-01-02       | no
    DateLessThanEquals              | "2030-01-01"             | -                | no
    DateGreaterThan                 | "2030-01-01"             | 2030-01-02       | yes
    DateGreaterThan                 | "2030-01-01"             | 2030-01-01       | no
    DateGreaterThan                 | "2030-01-01"             | -                | no
    DateGreaterThanEquals           | "2030-01-01"             | 2030-01-01       | yes
    DateGreaterThanEquals           | "2030-01-01"             | 2029             | no
    DateGreaterThanEquals           | "2030-01-01"             | -                | no
    Bool                            | true                     | true             | yes
    Bool                            | "False"                  | false            | yes
    Bool                            | "true"                   | false            | no
    Bool                            | "false"                  | -                | no
    BinaryEquals                    | "aG9sZGZhc3Q="           | holdfast         | yes
    BinaryEquals                    | "aG9sZGZhc3Q="           | aG9sZGZhc3Q=     | no
    BinaryEquals                    | "aG9sZGZhc3Q="           | -                | no
    IpAddress                       | "203.0.113.0/24"         | 203.0.113.9      | yes
    IpAddress                       | "203.0.113.0/24"         | 203.0.114.9      | no
    IpAddress                       | ["10.0.0.1", "2001:db8::/32"] | 2001:db8::7 | yes
    IpAddress                       | "10.0.0.1"               | ::ffff:10.0.0.1  | yes
    IpAddress                       | "10.0.0.1"               | -                | no
    NotIpAddress                    | "203.0.113.0/24"         | 203.0.113.9      | no
    NotIpAddress                    | "203.0.113.0/24"         | 2001:db8::7      | yes
    NotIpAddress                    | "203.0.113.0/24"         | -                | yes
    ArnEquals                       | "arn:aws:sns:*:1:t*"     | arn:aws:sns:eu:1:topic | yes
    ArnEquals                       | "arn:aws:sns:*:1:t*"     | -                | no
    ArnEquals                       | "arn:aws:sns:*:1:t*"     | arn:aws:sns:eu:2:topic | no
    ArnLike                         | "arn:aws:sns:*:1:t*"     | arn:aws:sns:eu:2:topic | no
    ArnLike                         | "arn:aws:sns:*:1:f/*"    | arn:aws:sns:eu:2:s:1:f/a | no
    StringLike                      | "arn:aws:sns:*:1:f/*"    | arn:aws:sns:eu:2:s:1:f/a | yes
    ArnLike                         | "arn:aws:sns:*:1:t*"     | -                | no
    ArnNotEquals                    | "arn:aws:sns:*:1:t*"     | arn:aws:sns:eu:1:topic | no
    ArnNotEquals                    | "arn:aws:sns:*:1:t*"     | -                | yes
    ArnNotEquals                    | "arn:aws:sns:*:1:t*"     | arn:aws:sns:eu:2:topic | yes
    ArnNotLike                      | "arn:aws:sns:*:1:t*"     | arn:aws:sns:eu:2:topic | yes
    ArnNotLike                      | "arn:aws:sns:*:1:t*"     | -                | yes
    ArnNotLike                      | "arn:aws:sns:*:1:t*"     | arn:aws:sns:eu:1:topic | no
    Null                            | "true"                   | -                | yes
    Null                            | "true"                   | a                | no
    Null                            | "false"                  | ""               | yes
    Null                            | false                    | -                | no
    StringEqualsIfExists            | "a"                      | -                | yes
    StringEqualsIfExists            | "a"                      | b                | no
    StringNotEqualsIfExists         | "a"                      | -                | yes
    IpAddressIfExists               | "10.0.0.0/8"             | 11.0.0.1         | no
    StringEquals                    | "a"                      | a, b             | yes
    StringNotEquals                 | "a"                      | a, b             | no
    ForAllValues:StringEquals       | ["a", "b"]               | a, b             | yes
    ForAllValues:StringEquals       | ["a", "b"]               | a, c             | no
    ForAllValues:StringEquals       | ["a", "b"]               | -                | yes
    ForAllValues:StringNotLike      | "key1*"                  | key1:hr, key2    | no
    ForAllValues:StringNotLike      | "key1*"                  | key2:audit       | yes
    ForAllValues:StringNotLike      | "key1*"                  | -                | yes
    ForAnyValue:StringEquals        | ["a", "b"]               | a, c             | yes
    ForAnyValue:StringEquals        | ["a", "b"]               | c, d             | no
    ForAnyValue:StringEquals        | ["a", "b"]               | -                | no
    ForAnyValue:StringNotEquals     | "a"                      | a, b             | yes
    ForAnyValue:StringNotEquals     | "a"                      | a                | no
    ForAnyValue:StringNotEquals     | "a"                      | -                | no
    ForAnyValue:StringLikeIfExists  | "a*"                     | -                | yes
    StringEquals                    | "${aws:username}"        | alice            | yes
    StringLike                      | "${aws:username}/*"      | alice/a          | yes
    StringLike                      | "${aws:username}/*"      | bob/a            | no
    StringLike                      | "${AWS:UserName}?"       | alice/           | yes
    StringEquals                    | "${*}${?}${$}"           | *?$              | yes
    StringLike                      | "a${*}"                  | ab               | no
    StringEquals                    | "${jwt:sub, 'nobody'}"   | nobody           | yes
    StringEquals                    | "${aws:userid, 'x'}"     | alice            | yes
    StringEquals                    | "${jwt:sub}"             | ""               | no
    StringNotEquals                 | "${jwt:sub}"             | a                | no
    ArnLike                         | "arn:aws:iam::1:user/${aws:username}" | arn:aws:iam::1:user/alice | yes
    ArnLike                         | "arn:aws:sns:*:1:t*"     | arn:aws:sns:eu:1:topic | yes
"#;

/// Whole requests. A statement is `EFFECT ACTION RESOURCE`, followed by `PRINCIPAL` in a bucket
/// policy, and `!` stands for `Not...`. Each limit is a separate policy.
const REQUESTS: &str = "
    who   | action and resource     | policies                                                 | effect
    alice | s3:GetObject b/k        |                                                          | Unmentioned
    alice | s3:GetObject b/k        | Allow s3:GetObject b/*                                   | Allowed
    alice | s3:GetObject b/k        | Allow S3:getobject b/*                                   | Allowed
    alice | s3:GetObject b/k        | Allow s3:Get* b/*                                        | Allowed
    alice | s3:GetObject b/k        | Allow s3:PutObject b/*                                   | Unmentioned
    alice | s3:GetObject b/k        | Allow s3:GetObject c/*                                   | Unmentioned
    alice | s3:GetObject b/K        | Allow s3:GetObject b/k                                   | Unmentioned
    alice | s3:GetObject b/a/b/c    | Allow s3:GetObject b/a*c                                 | Allowed
    alice | s3:GetObject b/abc      | Allow s3:GetObject b/a?c                                 | Allowed
    alice | s3:ListBucket b         | Allow s3:* b/*                                           | Unmentioned
    alice | s3:ListBucket b         | Allow s3:* b                                             | Allowed
    alice | s3:ListBucket bc        | Allow s3:* b*                                            | Allowed
    alice | s3:ListAllMyBuckets *   | Allow s3:* b                                             | Unmentioned
    alice | s3:ListAllMyBuckets *   | Allow s3:ListAllMyBuckets *                              | Allowed
    alice | s3:GetObject b/k        | Allow s3:* *; Deny s3:* b/k                              | Denied
    alice | s3:GetObject b/k        | Deny s3:* b/k; Allow s3:* *                              | Denied
    alice | s3:GetObject b/j        | Allow s3:* *; Deny s3:* b/k                              | Allowed
    alice | s3:GetObject b/k        | Allow !s3:GetObject b/*                                  | Unmentioned
    alice | s3:PutObject b/k        | Allow !s3:GetObject b/*                                  | Allowed
    alice | s3:PutObject b/k        | Allow s3:* *; Deny !s3:Get* *                            | Denied
    alice | s3:GetObject b/k        | Allow s3:* *; Deny !s3:Get* *                            | Allowed
    alice | s3:GetObject b/k        | Allow s3:GetObject !c/*                                  | Allowed
    alice | s3:GetObject c/k        | Allow s3:GetObject !c/*                                  | Unmentioned
    alice | s3:GetObject c/k        | Allow s3:* *; Deny s3:* !b/*                             | Denied
    alice | s3:GetObject b/k        | Allow s3:* *; Deny s3:* !b/*                             | Allowed
    alice | s3:GetObject b/alice/k  | Allow s3:* b/${aws:username}/*                           | Allowed
    alice | s3:GetObject b/bob/k    | Allow s3:* b/${aws:username}/*                           | Unmentioned
    *     | s3:GetObject b/bob/k    | Allow s3:* b/${aws:username}/*                           | Unmentioned
    alice | s3:GetObject b/k        | Allow s3:* b/${jwt:sub, 'k'}                             | Allowed
    alice | s3:GetObject b/k        | Allow s3:* !b/${jwt:sub}                                 | Unmentioned
    alice | s3:GetObject b/k        | Allow s3:* *; Deny s3:* !b/${jwt:sub}                    | Denied
    alice | admin:ServerInfo *      | Allow admin:*                                            | Allowed
    alice | admin:ServerInfo *      | Allow admin:* b                                          | Allowed
    alice | admin:ServerInfo *      | Allow s3:* *                                             | Unmentioned
    alice | admin:ServerInfo *      | Allow * b/*                                              | Unmentioned
    alice | admin:ServerInfo *      | Allow * arn:aws:s3:::*                                   | Unmentioned
    alice | admin:ServerInfo *      | Allow * *                                                | Allowed
    alice | admin:CreateUser *      | Allow admin:*; Deny admin:*User                          | Denied
    alice | admin:CreateUser *      | Allow !iam:* *                                           | Unmentioned
    alice | admin:CreateUser *      | Allow !ec2:* *                                           | Allowed
    alice | admin:CreateUser *      | Allow * *; Deny !iam:GetUser *                           | Denied
    alice | s3:GetObject b/k        | Allow !iam:* *                                           | Allowed
    alice | s3:GetObject b/k        | Allow iam:* *                                            | Unmentioned
    alice | s3:MakeCoffee b/k       | Allow * *                                                | Unmentioned
    alice | s3:GetObject b/k        | Allow s3:* *; limit Allow s3:GetObject b/*               | Allowed
    alice | s3:PutObject b/k        | Allow s3:* *; limit Allow s3:GetObject b/*               | Unmentioned
    alice | s3:GetObject b/k        | limit Allow s3:GetObject b/*                             | Unmentioned
    alice | s3:GetObject b/k        | Allow s3:* *; limit Allow s3:* b/*; limit Allow s3:* c/* | Unmentioned
    alice | s3:GetObject b/k        | Allow s3:* *; limit Allow s3:* *; limit Deny s3:* b/k    | Denied
    alice | s3:PutObject b/k        | limit Allow s3:GetObject b/*; bucket Allow s3:* b/* alice | Unmentioned
    alice | s3:GetObject b/k        | bucket Allow s3:GetObject b/* alice                      | Allowed
    alice | s3:GetObject b/k        | bucket Allow s3:GetObject b/* bob                        | Unmentioned
    alice | s3:GetObject b/k        | bucket Allow s3:* b/* arn:aws:iam:::user/alice           | Allowed
    alice | s3:GetObject b/k        | bucket Allow s3:* b/* arn:aws:iam::123456789012:user/alice | Allowed
    alice | s3:GetObject b/k        | bucket Allow s3:* b/* 123456789012                       | Unmentioned
    alice | s3:GetObject b/k        | Allow s3:* *; bucket Deny s3:* b/* arn:aws:iam::123456789012:root | Denied
    alice | s3:GetObject b/k        | Allow s3:* *; bucket Deny s3:GetObject b/* alice         | Denied
    alice | s3:GetObject b/k        | Allow s3:* *; bucket Deny s3:GetObject b/* bob           | Allowed
    alice | s3:GetObject b/k        | Allow s3:* *; bucket Deny s3:* b/* !alice                | Allowed
    bob   | s3:GetObject b/k        | Allow s3:* *; bucket Deny s3:* b/* !alice                | Denied
    bob   | s3:GetObject b/k        | Allow s3:* *; bucket Deny s3:* b/* !123456789012         | Denied
    alice | s3:GetObject b/k        | Deny s3:* *; bucket Allow s3:* b/* *                     | Denied
    -     | s3:GetObject b/k        |                                                          | Unmentioned
    -     | s3:GetObject b/k        | bucket Allow s3:GetObject b/* *                          | Allowed
    -     | s3:PutObject b/k        | bucket Allow s3:GetObject b/* *                          | Unmentioned
    -     | s3:GetObject b/k        | bucket Allow s3:GetObject b/* alice                      | Unmentioned
    -     | s3:GetObject b/k        | bucket Allow s3:* b/* 123456789012                       | Unmentioned
    -     | s3:GetObject b/k        | bucket Allow s3:* b/* *; bucket Deny s3:* b/* !alice     | Denied
    -     | s3:GetObject b/k        | Allow s3:* *                                             | Unmentioned
    root  | s3:GetObject b/k        |                                                          | Allowed
    root  | admin:ServerInfo *      |                                                          | Allowed
    root  | s3:MakeCoffee b/k       |                                                          | Unmentioned
    root  | s3:GetObject b/k        | Deny s3:* *                                              | Allowed
    root  | s3:GetObject b/k        | bucket Deny s3:* b/* *                                   | Denied
    root  | s3:GetObject b/k        | bucket Deny s3:* b/* 123456789012                        | Denied
    root  | s3:GetObject b/k        | bucket Deny s3:* b/* alice                               | Allowed
    root  | s3:GetBucketPolicy b    | bucket Deny s3:* b *                                     | Allowed
    root  | s3:PutBucketPolicy b    | bucket Deny s3:* b *                                     | Allowed
    root  | s3:DeleteBucketPolicy b | bucket Deny s3:* b *                                     | Allowed
    root  | s3:DeleteBucket b       | bucket Deny s3:* b *                                     | Denied
    alice | s3:PutBucketPolicy b    | Allow s3:* *; bucket Deny s3:* b *                       | Denied
    root  | s3:PutBucketPolicy b    | limit Allow s3:GetObject b/*                             | Unmentioned
    root  | s3:GetObject b/k        | limit Allow s3:GetObject b/*                             | Allowed
    root  | s3:GetObject b/k        | limit Allow s3:* *; limit Deny s3:* b/k                  | Denied
";

/// Bucket policies with an Allow for this principal under this condition.
const PUBLIC: &str = r#"
    principal | condition                                                        | public
    *         |                                                                  | yes
    alice     |                                                                  | no
    *         | {"IpAddress": {"aws:SourceIp": "203.0.113.0/24"}}                | no
    *         | {"IpAddress": {"aws:SourceIp": ["10.0.0.0/8", "2001:db8::/32"]}} | no
    *         | {"IpAddress": {"aws:SourceIp": ["10.0.0.0/8", "0.0.0.0/1"]}}     | yes
    *         | {"IpAddress": {"aws:SourceIp": "2001::/16"}}                     | yes
    *         | {"NotIpAddress": {"aws:SourceIp": "203.0.113.0/24"}}             | yes
    *         | {"IpAddressIfExists": {"aws:SourceIp": "203.0.113.0/24"}}        | yes
    *         | {"StringEquals": {"s3:x-amz-server-side-encryption-aws-kms-key-id": "k"}} | yes
    *         | {"StringLike": {"aws:SourceVpc": "vpc-*"}}                       | yes
    *         | {"StringEquals": {"aws:SourceVpc": "vpc-91237329"}}              | no
    *         | {"ForAllValues:StringEquals": {"aws:SourceVpc": "vpc-91237329"}} | yes
    *         | {"StringEquals": {"aws:userid": "${aws:username}"}}              | yes
    *         | {"ArnEquals": {"aws:PrincipalArn": "arn:aws:iam:::user/alice"}}  | no
    *         | {"ArnLike": {"aws:PrincipalArn": "arn:aws:iam:::user/*"}}        | yes
    *         | {"StringEquals": {"aws:Referer": "https://example.com/"}}        | yes
    *         | {"Bool": {"aws:SecureTransport": "true"}}                        | yes
"#;

#[test]
fn conditions_are_met_as_iam_says() {
    let all = rows::<4>(CONDITIONS);
    for [operator, policy, request, met] in &all {
        let text = format!(
            r#"{{"Version": "2012-10-17", "Statement": {{"Effect": "Allow", "Action": "s3:ListBucket",
                "Resource": "*", "Condition": {{"{operator}": {{"s3:Prefix": {policy}}}}}}}}}"#
        );
        let mut facts = Known::default();
        if *request != "-" {
            let values = request.split(", ").map(|value| value.replace("\"\"", "")).collect();
            facts.0.insert("s3:prefix".to_owned(), values);
        }
        let policy = parsed(&text, PolicyKind::Identity);
        let identity = [ExplainedPolicy { name: "policy", policy: &policy }];
        let policies = Policies { identity: &identity, ..Policies::default() };
        let (principal, resource) = (Principal::User("alice"), "arn:aws:s3:::b");
        let ask = PermissionQuery { principal, action: "s3:ListBucket", resource, facts: &facts };
        let is_met = decide(&ask, &policies).effect == Effect::Allowed;
        assert_eq!(is_met, *met == "yes", "{operator} {policy} {request}", policy = policy.text());
    }
    assert!(all.len() >= 100, "{} rows", all.len());
}

#[test]
fn requests_are_judged_as_iam_says() {
    for [who, asked, written, effect] in rows::<4>(REQUESTS) {
        let (mut identity, mut limits, mut bucket) = (Vec::new(), Vec::new(), Vec::new());
        for text in written.split("; ").filter(|text| !text.is_empty()) {
            if let Some(text) = text.strip_prefix("limit ") {
                limits.push(parsed(&document(&[statement(text, false)]), PolicyKind::Identity));
            } else if let Some(text) = text.strip_prefix("bucket ") {
                bucket.push(statement(text, true));
            } else {
                identity.push(statement(text, false));
            }
        }
        let read = |all: &[String], kind| (!all.is_empty()).then(|| parsed(&document(all), kind));
        let identity = read(&identity, PolicyKind::Identity);
        let bucket = read(&bucket, PolicyKind::Bucket("b"));

        let named = |policy| ExplainedPolicy { name: "policy", policy };
        let identity: Vec<ExplainedPolicy<'_>> = identity.iter().map(named).collect();
        let limits: Vec<ExplainedPolicy<'_>> = limits.iter().map(named).collect();
        let bucket = bucket.as_ref().map(named);
        let policies = Policies { identity: &identity, limits: &limits, bucket };
        let principal = match who {
            "root" => Principal::Root,
            "-" => Principal::Anonymous,
            name => Principal::User(name),
        };
        let (action, resource) = asked.split_once(' ').expect("an action and a resource");
        let resource = format!("arn:aws:s3:::{resource}");
        let ask =
            PermissionQuery { principal, action, resource: &resource, facts: &Known::default() };
        let found = decide(&ask, &policies);
        assert_eq!(format!("{:?}", found.effect), effect, "{who} {asked}, {written}: {found:?}");
    }
}

#[test]
fn policies_are_public_as_s3_says() {
    for [principal, condition, public] in rows::<3>(PUBLIC) {
        let condition = if condition.is_empty() { "{}" } else { condition };
        let text = format!(
            r#"{{"Version": "2012-10-17", "Statement": [
                {{"Effect": "Deny", "Principal": "*", "Action": "s3:PutObject", "Resource": "arn:aws:s3:::b/*"}},
                {{"Effect": "Allow", "Principal": {{"AWS": "{principal}"}}, "Action": "s3:GetObject",
                  "Resource": "arn:aws:s3:::b/*", "Condition": {condition}}}]}}"#
        );
        // Some conditions use keys that only AWS has. New policies cannot use them, but stored ones
        // keep their meaning.
        let policy = Policy::stored(&text).unwrap_or_else(|error| panic!("{error}: {text}"));
        assert_eq!(policy.is_public(), public == "yes", "{principal} {condition}");
    }
}

fn parsed(text: &str, kind: PolicyKind<'_>) -> Policy {
    Policy::parse(text, kind).unwrap_or_else(|error| panic!("{error}: {text}"))
}

fn document(statements: &[String]) -> String {
    format!(r#"{{"Version": "2012-10-17", "Statement": [{}]}}"#, statements.join(", "))
}

/// A statement as the table writes it.
fn statement(text: &str, is_of_bucket: bool) -> String {
    let words: Vec<&str> = text.splitn(if is_of_bucket { 4 } else { 3 }, ' ').collect();
    let element = |at: usize, name: &str, value: fn(&str) -> String| {
        let written = words.get(at).copied().unwrap_or_default();
        let (not, text) = written.strip_prefix('!').map_or(("", written), |text| ("Not", text));
        if text.is_empty() { String::new() } else { format!(r#", "{not}{name}": {}"#, value(text)) }
    };
    let arn = |text: &str| {
        let is_whole = text == "*" || text.starts_with("arn:");
        if is_whole { format!("{text:?}") } else { format!(r#""arn:aws:s3:::{text}""#) }
    };
    let effect = words[0];
    let action = element(1, "Action", |text| format!("{text:?}"));
    let resource = element(2, "Resource", arn);
    let principal = element(3, "Principal", |text| format!(r#"{{"AWS": "{text}"}}"#));
    format!(r#"{{"Effect": "{effect}"{action}{resource}{principal}}}"#)
}
