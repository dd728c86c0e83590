//! A policy document is either refused or means what its author intended. The tests use documents
//! with one fault each, documents that other releases and MinIO stored, and random mutations.

use crate::support::{Known, rows};
use holdfast_iam::{
    BUCKET_POLICY_BYTES_MAX, Effect, ExplainedPolicy, PermissionQuery, Policies, Policy,
    PolicyKind, Principal, canned, decide,
};
use holdfast_types::ClusterLevel;
use rand::{Rng, SeedableRng, rngs::StdRng};
use serde_json::{Value, json};

/// Elements to set in a bucket policy's statement (`-` removes one), with the expected flaw and
/// part of the error message.
const BUCKETS: &str = r#"
    element | value | flaw | said
    Sid | "Others" | - |
    Sid | ["Others"] | Syntax | statement 1: Sid must be a string
    Effect | - | Missing("Effect") |
    Effect | "allow" | Syntax | must be Allow or Deny
    Principal | "*" | - |
    Principal | {"AWS": ["arn:aws:iam::tenant:user/a/b"]} | - |
    Principal | - | Missing("Principal") |
    Principal | "alice" | Principal | must be "*" or {"AWS": ...}
    Principal | {"Service": "cloudtrail.amazonaws.com"} | - |
    Principal | {"CanonicalUser": "7"} | Principal | must be "*" or {"AWS": ...}
    Principal | {"AWS": []} | Principal | must be "*" or {"AWS": ...}
    Principal | {"AWS": "arn:aws:iam::1:role/r"} | Principal | write arn:aws:iam:::user/NAME
    Principal | {"AWS": "arn:aws:iam:::user/"} | Principal | write arn:aws:iam:::user/NAME
    Principal | {"AWS": "arn:aws:iam:::user/a*"} | Principal | contains a wildcard
    NotPrincipal | {"AWS": "alice"} | Syntax | not both
    Action | ["s3:Put*", "S3:deleteobject"] | - |
    Action | "*" | - |
    Action | - | Missing("Action") |
    Action | [] | Missing("Action") | the list is empty
    Action | {"s3": "PutObject"} | Syntax | must be a string or a list
    Action | "s3:PutObjects" | Action | did you mean "s3:PutObject"
    Action | "s3:put_*" | Action | unknown S3 action
    Action | "admin:*" | Action | unknown S3 action
    Action | "cloudfront:CreateInvalidation" | Action | unknown S3 action
    Action | ["s3:PutObject", "s3:ListBucket"] | Misfit | "s3:ListBucket" applies to buckets
    NotAction | "s3:GetObject" | Syntax | not both
    Resource | ["arn:aws:s3:::b", "arn:aws:s3:::b/a*"] | - |
    Resource | "arn:aws:s3:::b*" | - |
    Resource | "arn:aws:s3:::b/:::kms:x" | - |
    Resource | "arn:aws:s3:::b/${aws:username}/*" | - |
    Resource | - | Missing("Resource") |
    Resource | "*" | Resource | start it with arn:aws:s3:::b
    Resource | "arn:aws:s3:::bc/*" | Resource | start it with arn:aws:s3:::b
    Resource | "arn:aws:s3:::b" | - |
    Resource | "arn:aws:s3:::*" | - |
    Resource | "arn:aws:s3:::b/${aws:usrname}/*" | ConditionKey | did you mean "aws:username"
    Resource | "arn:aws:s3:::b/${aws:username/*"
        | ConditionKey | unknown condition key "${aws:username/*"
    Condition | {} | - |
    Condition | {"Bool": {"AWS:securetransport": false}} | - |
    Condition | "Bool" | Syntax | Condition must be an object
    Resource | "arn:aws:s3:::b/${aws:PrincipalTag/team}/*"
        | ConditionKey | "aws:PrincipalTag/KEY" is not supported
    Condition | {"StringEquals": {"aws:sourcevpce": "v"}}
        | ConditionKey | "aws:SourceVpce" is not supported
    Condition | {"StringEquals": {"aws:Referer": "${s3:TlsVersion}"}}
        | ConditionKey | "s3:TlsVersion" is not supported
    Condition | {"StringEquals": {"aws:PrincipalAccount": ["alice", 123456789012]}}
        | ConditionKey | write the user's name
    Condition | {"StringEqual": {"s3:prefix": ""}} | Operator | did you mean "StringEquals"
    Condition | {"NullIfExists": {"s3:prefix": "true"}}
        | Operator | unknown condition operator "NullIfExists"
    Condition | {"Bool": {"aws:SecureTransprt": true}}
        | ConditionKey | did you mean "aws:SecureTransport"
    Condition | {"StringLike": {"s3:ExistingObjectTag": ""}}
        | ConditionKey | "s3:ExistingObjectTag/KEY"
    Condition | {"Bool": {"aws:SecureTransport": "yes"}} | Syntax | "yes" is not true or false
    Condition | {"IpAddress": {"aws:SourceIp": "10.0/8"}} | Syntax | "10.0/8" is not an IP address
    Condition | {"NumericEquals": {"s3:max-keys": "many"}} | Syntax | "many" is not a number
    Condition | {"DateLessThan": {"aws:CurrentTime": ""}} | Syntax | "" is not a date
    Condition | {"BinaryEquals": {"s3:prefix": "?"}} | Syntax | "?" is not valid Base64
    Condition | {"ArnLike": {"aws:PrincipalArn": "alice"}} | Syntax | "alice" is not an ARN
    Condition | {"StringEquals": {"s3:prefix": []}} | Syntax | a string or a non-empty list
    Conditions | {} | Syntax | unknown element "Conditions"
"#;

/// The same for an identity policy.
const IDENTITIES: &str = r#"
    element | value | flaw | said
    Principal | "*" | Syntax | cannot have a Principal
    Resource | "*" | - |
    Resource | "arn:aws:s3:::*" | - |
    Resource | "arn:aws:s3:*:*:b/*" | - |
    Resource | "arn:aws:s3:eu-1:1:accesspoint/a" | Resource | is not a resource
    Resource | "arn:aws:s3:::/b" | Resource | is not a resource
    Resource | "b/*" | Resource | is not a resource
    Resource | "arn:aws:s3:::b" | Misfit | "s3:PutObject" applies to objects
    Action | ["s3:PutObject", "s3:ListBucket"] | - |
    Action | ["s3:ListBucket", "s3:GetBucketAcl"] | Misfit | "s3:ListBucket" applies to buckets
    Action | ["admin:*", "sts:AssumeRole", "kms:*"] | - |
    Action | "admin:ServerInfos" | Action | did you mean "admin:ServerInfo"
    Action | ["s3:PutObject", "s3-object-lambda:*"] | - |
    Action | ["s3:PutObjects", "s3-object-lambda:*"] | Action | did you mean "s3:PutObject"
    Action | "cloudfront:CreateInvalidation" | - |
    Action | "cloudfront" | Action | unknown action
    Action | "cloud_front:*" | Action | unknown action
    Resource | "arn:aws:cloudfront::1:distribution/D" | Resource | is not a resource
"#;

/// Whole documents. `S` is a statement without a fault.
const DOCUMENTS: &str = r#"
    document | flaw | said
    {"Version": "2012-10-17", "Statement": S} | - |
    {"Version": "2008-10-17", "Statement": [S]} | - |
    {"Id": "Uploads", "Statement": [S, S]} | - |
    {"Version": "2012-10-18", "Statement": S} | Version | unknown Version "2012-10-18"
    {"Version": 2012, "Statement": S} | Version | unknown Version "2012"
    {"Statement": []} | Missing("Statement") | the list is empty
    {"Statement": null} | Syntax | must be an object or a list
    {"Statement": ["S"]} | Syntax | statement 1: a statement must be
    {"Version": "2012-10-17"} | Missing("Statement") |
    {"Statement": S, "Statements": S} | Syntax | unknown element "Statements"
    {"Statement": S, "Statement": S} | Syntax | duplicate key "Statement"
    {"Statement": S}} | Syntax | trailing characters
    [S] | Syntax | must be a JSON object
    Statement | Syntax | expected value
"#;

/// Stored statements, and the outcome of a user's request for `b/k` when another policy allows
/// everything.
const STORED: &str = r#"
    element   | value                                  | Allow alone | Deny beside
    Resource  | "arn:aws:s3:::b/*"                     | Allowed     | Denied
    Resource  | "arn:aws:s3:::c/*"                     | Unmentioned | Allowed
    Condition | {"StringSoundsLike": {"s3:prefix": 1}} | Unmentioned | Denied
    Condition | {"Bool": {"aws:MoonIsFull": "true"}}   | Unmentioned | Denied
    Condition | {"Bool": {"aws:SecureTransport": {}}}  | Unmentioned | Denied
    Condition | {"StringEquals": {"aws:SourceVpce": "v"}}    | Unmentioned | Allowed
    Condition | {"StringNotEquals": {"aws:SourceVpce": "v"}} | Allowed     | Denied
    Condition | {"StringEquals": {"aws:username": "alice"}, "Bool": {"aws:MoonIsFull": "true"}} | Unmentioned | Denied
    Condition | {"StringEquals": {"aws:username": "bob"}, "Bool": {"aws:MoonIsFull": "true"}}   | Unmentioned | Allowed
    Unless    | "raining"                              | Unmentioned | Denied
    Action    | ["s3:GetObject", "s3tables:GetTable"]  | Allowed     | Denied
    Action    | "s3:GetFutureThing"                    | Unmentioned | Allowed
    Action    | 5                                      | Unmentioned | Allowed
    Action    | {}                                     | Unmentioned | Denied
    Resource  | {}                                     | Unmentioned | Denied
"#;

fn statement(effect: &str, is_of_bucket: bool) -> Value {
    let mut statement = json!({
        "Sid": "Uploads", "Effect": effect, "Action": "s3:PutObject", "Resource": "arn:aws:s3:::b/*",
    });
    if is_of_bucket {
        statement["Principal"] = json!({"AWS": "alice"});
    }
    statement
}

fn put(into: &mut Value, element: &str, value: &str) {
    let members = into.as_object_mut().expect("a statement is an object");
    if value == "-" {
        members.remove(element);
    } else {
        members.insert(element.to_owned(), serde_json::from_str(value).expect(value));
    }
}

/// Checks a document's flaw and error message. A `flaw` of `-` means that the document is valid.
fn expect(text: &str, kind: PolicyKind<'_>, flaw: &str, said: &str) {
    match Policy::parse(text, kind) {
        Ok(policy) => assert_eq!((policy.text(), flaw), (text, "-")),
        Err(error) => {
            assert_eq!(format!("{:?}", error.flaw), flaw, "{error}: {text}");
            assert!(error.detail.contains(said), "{error}: {text}");
        }
    }
}

fn judge(policies: &[&Policy], action: &str) -> Effect {
    let named = policies.iter().map(|&policy| ExplainedPolicy { name: "policy", policy });
    let identity: Vec<ExplainedPolicy<'_>> = named.collect();
    let facts = Known::default();
    let (principal, resource) = (Principal::User("alice"), "arn:aws:s3:::b/k");
    let ask = PermissionQuery { principal, action, resource, facts: &facts };
    decide(&ask, &Policies { identity: &identity, ..Policies::default() }).effect
}

#[test]
fn faults_are_named() {
    for (table, kind) in [(BUCKETS, PolicyKind::Bucket("b")), (IDENTITIES, PolicyKind::Identity)] {
        for [element, value, flaw, said] in rows::<4>(table) {
            let mut statement = statement("Allow", kind != PolicyKind::Identity);
            put(&mut statement, element, value);
            let document = json!({"Version": "2012-10-17", "Statement": [statement]});
            expect(&document.to_string(), kind, flaw, said);
        }
    }
    let faultless = statement("Allow", true).to_string();
    for [document, flaw, said] in rows::<3>(DOCUMENTS) {
        let text = document.replace("S}", &format!("{faultless}}}"));
        let text =
            text.replace("[S", &format!("[{faultless}")).replace(" S", &format!(" {faultless}"));
        expect(&text, PolicyKind::Bucket("b"), flaw, said);
    }
}

/// A statement only for AWS services, as in AWS's guide to access logging, may use condition keys
/// that Holdfast lacks. Statements for other principals may not.
#[test]
fn statements_for_services_alone_may_ask_for_anything() {
    for (principal, flaw) in [
        (json!({"Service": "logging.s3.amazonaws.com"}), "-"),
        (json!({"Service": "logging.s3.amazonaws.com", "AWS": "alice"}), "ConditionKey"),
        (json!("*"), "ConditionKey"),
    ] {
        let mut statement = statement("Allow", true);
        statement["Principal"] = principal;
        statement["Condition"] = json!({
            "ArnLike": {"aws:SourceArn": "arn:aws:s3:::a"},
            "StringEquals": {"aws:SourceAccount": "111122223333"},
        });
        let text = json!({"Version": "2012-10-17", "Statement": statement}).to_string();
        expect(&text, PolicyKind::Bucket("b"), flaw, "the condition key \"aws:Source");
    }
}

#[test]
fn messages_begin_as_those_of_s3() {
    let text = r#"{"Statement": {"Sid": "Uploads", "Effect": "Allow", "Action": "s3:PutObjects"}}"#;
    let error = Policy::parse(text, PolicyKind::Identity).expect_err("there is no such action");
    let expected = "Policy has invalid action (statement 1 \"Uploads\": unknown action \
                    \"s3:PutObjects\"; did you mean \"s3:PutObject\"?)";
    assert_eq!(error.to_string(), expected);
}

#[test]
fn documents_have_a_size() {
    let text = json!({"Statement": statement("Allow", true)}).to_string();
    let padded = |bytes: usize| format!("{text}{}", " ".repeat(bytes - text.len()));
    expect(&padded(BUCKET_POLICY_BYTES_MAX), PolicyKind::Bucket("b"), "-", "");
    expect(
        &padded(BUCKET_POLICY_BYTES_MAX + 1),
        PolicyKind::Bucket("b"),
        "Size",
        "the limit is 20480",
    );
}

#[test]
fn doubts_about_stored_statements_never_open_a_door() {
    let (_, all) = &canned()[0];
    for [element, value, alone, beside] in rows::<4>(STORED) {
        for (effect, expected) in [("Allow", alone), ("Deny", beside)] {
            let mut statement = statement(effect, false);
            put(&mut statement, "Action", "\"s3:GetObject\"");
            put(&mut statement, element, value);
            let text = json!({"Version": "2012-10-17", "Statement": [statement]}).to_string();
            let policy = Policy::stored(&text).expect("it has the shape of a policy");
            let policies = if effect == "Allow" { vec![&policy] } else { vec![all, &policy] };
            assert_eq!(format!("{:?}", judge(&policies, "s3:GetObject")), expected, "{text}");
        }
    }
}

/// AWS's managed policies and documented examples are accepted, have the same meaning for S3, and
/// grant no admin permissions by accident.
#[test]
fn policies_of_aws_are_taken() {
    let full = r#"{"Version": "2012-10-17", "Statement": [
        {"Effect": "Allow", "Action": ["s3:*", "s3-object-lambda:*"], "Resource": "*"}]}"#;
    let reading = r#"{"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action":
        ["s3:Get*", "s3:List*", "s3:Describe*", "s3-object-lambda:Get*", "s3-object-lambda:List*"],
        "Resource": "*"}]}"#;
    let power = r#"{"Version": "2012-10-17", "Statement": [
        {"Effect": "Allow", "NotAction": ["iam:*", "organizations:*", "account:*"], "Resource": "*"},
        {"Effect": "Allow", "Action": ["account:GetAccountInformation", "iam:ListRoles"], "Resource": "*"}]}"#;
    let site = r#"{"Version": "2012-10-17", "Statement": [
        {"Effect": "Allow", "Action": ["s3:PutObject", "s3:GetObject"], "Resource": "arn:aws:s3:::b/*"},
        {"Effect": "Allow", "Action": "cloudfront:CreateInvalidation",
         "Resource": "arn:aws:cloudfront::123456789012:distribution/E1"}]}"#;
    for (text, expected) in
        [(full, "get put"), (reading, "get"), (power, "get put"), (site, "get put")]
    {
        let policy = Policy::parse(text, PolicyKind::Identity).expect(text);
        assert_eq!(policy.text(), text);
        let may = |action| judge(&[&policy], action) == Effect::Allowed;
        let asked =
            [("s3:GetObject", "get"), ("s3:PutObject", "put"), ("admin:CreateUser", "users")];
        let allowed = asked.iter().filter(|(action, _)| may(action)).map(|(_, name)| *name);
        assert_eq!(allowed.collect::<Vec<_>>().join(" "), expected, "{text}");
    }
}

/// MinIO writes `ID` for `Id`, an empty version, and `null` for no statements.
#[test]
fn documents_of_minio_mean_the_same() {
    let text = r#"{"ID": "", "Version": "", "Statement": [{"Effect": "Allow", "Action": ["s3:GetObject"],
        "Resource": ["arn:aws:s3:::b/${jwt:sub, 'k'}"]}]}"#;
    assert_eq!(judge(&[&Policy::stored(text).expect(text)], "s3:GetObject"), Effect::Allowed);
    let text = r#"{"Version": "2012-10-17", "Statement": null}"#;
    assert_eq!(judge(&[&Policy::stored(text).expect(text)], "s3:GetObject"), Effect::Unmentioned);
}

#[test]
fn policies_from_the_start_allow_what_their_names_say() {
    let table = "
        action             | allowed by
        s3:GetObject       | readwrite readonly consoleAdmin
        s3:PutObject       | readwrite writeonly consoleAdmin
        s3:DeleteObject    | readwrite consoleAdmin
        admin:ServerInfo   | diagnostics consoleAdmin
        admin:CreateUser   | consoleAdmin
        kms:CreateKey      | consoleAdmin
        sts:AssumeRole     |
    ";
    for [action, expected] in rows::<2>(table) {
        let allowing =
            canned().iter().filter(|(_, policy)| judge(&[policy], action) == Effect::Allowed);
        let names: Vec<&str> = allowing.map(|(name, _)| *name).collect();
        assert_eq!(names.join(" "), expected, "{action}");
    }
}

/// Parsing never panics, and an accepted document means the same when it is read again. The test
/// uses 2,000 documents with pieces removed, duplicated or moved.
#[test]
fn broken_documents_are_refused_or_read() {
    let condition = json!({
        "StringNotLike": {"s3:prefix": ["${aws:username, 'x'}/*", "a?"]},
        "BoolIfExists": {"aws:SecureTransport": true},
    });
    let mut rich = statement("Deny", false);
    rich["Condition"] = condition;
    let rich = json!({"Version": "2012-10-17", "Statement": [rich, statement("Allow", false)]})
        .to_string();
    let texts: Vec<&str> =
        canned().iter().map(|(_, policy)| policy.text()).chain([rich.as_str()]).collect();
    let (mut random, mut accepted) = (StdRng::seed_from_u64(3), 0);
    for round in 0..2_000 {
        let mut signs: Vec<char> = texts[round % texts.len()].chars().collect();
        for _ in 0..random.random_range(1..4) {
            let start = random.random_range(0..signs.len());
            let end = (start + random.random_range(1..9)).min(signs.len());
            let piece: Vec<char> = signs[start..end].to_vec();
            if random.random() {
                signs.drain(start..end);
            }
            let at = random.random_range(0..=signs.len());
            if random.random() {
                signs.splice(at..at, piece);
            }
        }
        let text: String = signs.iter().collect();
        let stored = Policy::stored(&text);
        if let Ok(parsed) = Policy::parse(&text, PolicyKind::Identity) {
            let stored = stored.expect("a faultless document can be read again");
            for action in ["s3:GetObject", "s3:PutObject", "admin:ServerInfo"] {
                assert_eq!(judge(&[&parsed], action), judge(&[&stored], action), "{text}");
            }
            accepted += 1;
        }
    }
    assert!(accepted > 20, "{accepted} were accepted: the others test little");
}

/// Goal: a policy is not refused for naming a real action that Holdfast does not serve, with the
/// resources and condition keys that go with it. Method: one statement for each kind.
#[test]
fn unserved_actions_are_accepted_and_allow_nothing() {
    let role = "arn:aws:iam::123456789012:role/any";
    for (action, resource, key) in [
        ("kms:ReEncrypt*", "arn:aws:kms:eu-west-1:123456789012:key/k", "kms:ViaService"),
        ("kms:AuditLog", "*", "aws:SourceIp"),
        ("iam:PassRole", role, "iam:PassedToService"),
        ("sts:TagSession", role, "aws:SourceIp"),
        ("sts:AssumeRole", role, "aws:SourceIp"),
        ("s3:GetStorageLensGroup", "arn:aws:s3:eu-west-1:1:storage-lens-group/g", "aws:SourceIp"),
        ("s3:GetBucketQOS", "arn:aws:s3:::b", "aws:SourceIp"),
        ("admin:LicenseInfo", "*", "aws:SourceIp"),
    ] {
        let text = json!({"Statement": {"Effect": "Allow", "Action": action, "Resource": resource,
            "Condition": {"StringNotEquals": {key: "x"}}}});
        let policy = Policy::parse(&text.to_string(), PolicyKind::Identity).expect(action);
        assert_eq!(judge(&[&policy], "s3:GetObject"), Effect::Unmentioned, "{action}");
    }
}

#[test]
fn byte_order_mark_is_dropped() {
    let text = json!({"Statement": statement("Allow", false)}).to_string();
    let policy = Policy::parse(&format!("\u{feff}{text}"), PolicyKind::Identity).expect("valid");
    assert_eq!(policy.as_stored().write(ClusterLevel::NEWEST), text);
}

#[test]
fn actions_with_inner_wildcards_are_limited() {
    for (count, flaw) in [(100, "-"), (101, "Action")] {
        let mut statement = statement("Allow", false);
        statement["Action"] = json!(vec!["s3:*Object"; count]);
        let text = json!({"Statement": statement}).to_string();
        expect(&text, PolicyKind::Identity, flaw, "the limit is 100");
    }
}
