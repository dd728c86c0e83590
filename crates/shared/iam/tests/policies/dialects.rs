//! Goal: a policy from MinIO means what it meant there, and the same text set through S3 or
//! adminctl means what it means at AWS. Method: tables of requests with the outcome in each
//! dialect. The MinIO column follows `cmd/auth-handler.go`, `cmd/bucket-policy.go` and minio/pkg.

use crate::support::{Known, rows};
use holdfast_iam::{
    ConditionFacts, Dialect, Effect, ExplainedPolicy, IDENTITY_POLICY_BYTES_MAX, PermissionQuery,
    Policies, Policy, PolicyKind, Principal, decide,
};
use holdfast_types::ClusterLevel;
use serde_json::{Value, json};

/// A request is `ACTION RESOURCE [OPERATION]`, and `!` stands for `NotAction`. `-` means that the
/// dialect refuses the policy. A policy of Deny statements alone also has an Allow of everything.
const REQUESTS: &str = "
    request                                 | policy                               | AWS | MinIO
    s3:ListBucket b                         | Allow s3:* b/*                       | no  | yes
    s3:ListBucket b                         | Allow s3:ListBucket b/*              | -   | yes
    s3:ListBucket b                         | Allow s3:* b                         | yes | yes
    s3:ListBucket b                         | Allow s3:* b/dir/*                   | no  | no
    s3:ListBucket bc                        | Allow s3:* b/*                       | no  | no
    s3:ListBucket alice                     | Allow s3:* ${aws:username}           | yes | yes
    s3:ListBucket a-logs                    | Allow s3:* *-logs                    | yes | no
    s3:ListBucket a-logs                    | Deny s3:* *-logs                     | no  | no
    s3:PutBucketPolicy b                    | Deny s3:* b/*                        | yes | no
    s3:PutBucketPolicy b                    | Allow s3:* b/*                       | no  | no
    s3:PutBucketAcl b                       | Allow s3:* b/*                       | no  | no
    s3:PutBucketVersioning b                | Allow s3:PutBucketVersioning b/*     | -   | no
    s3:PutBucketCORS b DeleteBucketCors     | Allow s3:* b/*                       | no  | no
    s3:DeleteBucket b                       | Allow s3:* */*                       | no  | no
    s3:DeleteBucket b                       | Allow s3:* b                         | yes | yes
    s3:DeleteBucket b                       | Allow s3:* b*                        | yes | yes
    s3:DeleteBucket a-logs                  | Allow s3:* *-logs                    | yes | no
    s3:CreateBucket b                       | Allow s3:* b/*                       | no  | yes
    s3:GetBucketVersioning b                | Allow s3:* b/*                       | no  | yes
    s3:PutObjectAcl b/k                     | Allow s3:* b/*                       | yes | yes
    s3:ListAllMyBuckets *                   | Allow s3:* */*                       | no  | yes
    s3:PutObject b/dir/                     | Allow s3:* b/dir                     | no  | yes
    s3:GetObjectVersion b/k                 | Allow s3:GetObject b/*               | no  | yes
    s3:GetObjectVersion b/k                 | Deny s3:GetObject b/*                | yes | no
    s3:GetObjectVersion b/k                 | Allow !s3:GetObject b/*              | yes | no
    s3:GetObjectVersion b/k                 | Deny !s3:GetObject b/*               | no  | yes
    s3:GetObject b/k                        | Allow s3:GetObjectVersion b/*        | no  | yes
    s3:GetObject b/k                        | Deny s3:GetObjectVersion b/*         | yes | no
    s3:DeleteObjectVersion b/k              | Allow s3:DeleteObject b/*            | no  | no
    s3:DeleteObjectVersion b/k              | Allow s3:Delete* b/*                 | yes | yes
    s3:DeleteObjectVersion b/k              | Allow !s3:DeleteObject b/*           | yes | no
    s3:DeleteObjectVersion b/k              | Deny s3:DeleteObject b/*             | yes | no
    s3:DeleteObjectVersion b/k              | Allow s3:DeleteObjectVersion b/*     | yes | yes
    s3:DeleteObjectVersion b/k              | Deny s3:DeleteObjectVersion b/*      | no  | no
    s3:DeleteObject b/k                     | Deny s3:DeleteObjectVersion b/*      | yes | yes
    s3:ListBucketVersions b                 | Allow s3:ListBucket b                | no  | yes
    s3:ListBucketVersions b                 | Allow s3:ListBucketVersions b        | yes | yes
    s3:ListBucketVersions b                 | Deny s3:ListBucket b                 | yes | no
    s3:PutObjectVersionTagging b/k          | Deny s3:PutObjectTagging b/*         | yes | no
    s3:ListBucket b HeadBucket              | Allow s3:HeadBucket b                | no  | yes
    s3:ListBucket b ListObjects             | Allow s3:HeadBucket b                | no  | no
    s3:ListBucket b HeadBucket              | Deny s3:HeadBucket b                 | no  | no
    s3:ListBucket b HeadBucket              | Deny !s3:ListBucket b                | yes | yes
    s3:PutBucketCORS b DeleteBucketCors     | Allow s3:DeleteBucketCors b          | no  | yes
    s3:PutBucketCORS b DeleteBucketCors     | Deny s3:DeleteBucketCors b           | no  | no
    s3:PutBucketCORS b PutBucketCors        | Deny s3:DeleteBucketCors b           | yes | yes
    s3:PutObjectTagging b/k PutObject       | Allow s3:PutObject b/*               | no  | yes
    s3:PutObjectTagging b/k                 | Allow s3:PutObject b/*               | no  | no
    s3:GetObject b/k CopyObject             | Allow s3:PutObject b/*               | no  | no
    s3:PutObjectAcl b/k PutObject           | Allow s3:PutObject b/*               | no  | no
    s3:PutObjectAcl b/k UploadPart          | Allow s3:PutObject b/*               | no  | yes
    s3:BypassGovernanceRetention b/k PutObject    | Allow s3:PutObject b/*         | no  | yes
    s3:BypassGovernanceRetention b/k DeleteObject | Allow s3:PutObject b/*         | no  | no
    s3:PutObjectAcl b/dir/k                 | Allow s3:* b/dir/*                   | yes | no
    s3:PutObjectAcl b/dir/k                 | Allow s3:PutObjectAcl b/dir/*        | yes | yes
    s3:PutObjectAcl b/dir/k                 | Deny s3:* b/dir/*                    | no  | no
    s3:PutBucketAcl b                       | Deny s3:PutBucketPolicy b            | yes | no
    s3:GetObjectAcl b/k                     | Allow s3:GetBucketPolicy b           | no  | yes
    admin:CreateUser * DisableUser          | Deny admin:DisableUser *             | no  | no
    admin:DisableUser *                     | Allow admin:EnableUser *             | no  | no
    admin:DisableUser *                     | Deny admin:Enable* *                 | no  | no
    admin:DisableGroup *                    | Deny admin:EnableGroup *             | no  | no
    admin:EnableUser *                      | Deny admin:DisableUser *             | yes | yes
    admin:ServerInfo *                      | Deny * *                             | yes | no
    admin:ServerInfo *                      | Allow * b/*                          | no  | no
";

/// An Allow under one condition, for a service account of alice, who is in two groups.
const CONDITIONS: &str = r#"
    operator                     | key                   | value            | AWS | MinIO
    StringEquals                 | s3:versionid          | ""               | no  | yes
    StringNotEquals              | s3:versionid          | ""               | yes | no
    Null                         | s3:versionid          | false            | no  | no
    StringLike                   | aws:Referer           | "*"              | no  | yes
    Null                         | aws:UserAgent         | true             | yes | no
    StringEquals                 | aws:principaltype     | "AssumedRole"    | no  | yes
    StringEquals                 | jwt:groups            | "ops"            | no  | yes
    StringEquals                 | ldap:username         | "alice"          | no  | yes
    StringEquals                 | s3:prefix             | "${aws:groups}"  | no  | yes
    StringNotEquals              | s3:LocationConstraint | "eu"             | -   | yes
    NumericNotEquals             | s3:max-keys           | 5                | yes | no
    NumericGreaterThanIfExists   | s3:max-keys           | 5                | yes | yes
    ForAnyValue:StringNotEquals  | aws:groups            | "dev"            | yes | no
    ForAllValues:StringNotEquals | aws:groups            | "dev"            | no  | yes
    ForAllValues:StringNotEquals | s3:delimiter          | "/"              | yes | no
    StringLike                   | s3:x-amz-copy-source  | "/b/*"           | no  | yes
    StringLike                   | s3:x-amz-copy-source  | "b/*"            | yes | yes
"#;

struct Request<'a> {
    known: Known,
    operation: &'a str,
}

impl ConditionFacts for Request<'_> {
    fn values(&self, key: &str) -> Option<Vec<String>> {
        self.known.values(key)
    }

    fn operation(&self) -> &str {
        self.operation
    }

    fn has_derived_key(&self) -> bool {
        true
    }
}

fn request(operation: &str) -> Request<'_> {
    let known = [
        ("aws:groups", "dev ops"),
        ("s3:prefix", "dev"),
        ("s3:x-amz-copy-source", "b/k"),
        ("aws:principalaccount", "admin"),
    ];
    let values = |text: &str| text.split(' ').map(str::to_owned).collect();
    let known = known.into_iter().map(|(key, text)| (key.to_owned(), values(text)));
    Request { known: Known(known.collect()), operation }
}

fn document(statements: &[Value]) -> String {
    json!({"Version": "2012-10-17", "Statement": statements}).to_string()
}

/// The texts that the last release and this one store.
fn stored_forms(policy: &Policy) -> [String; 2] {
    [ClusterLevel::FLOOR, ClusterLevel::NEWEST].map(|level| policy.as_stored().write(level))
}

/// The outcome in each dialect, after the policy was stored and read again.
fn outcomes(text: &str, kind: PolicyKind<'_>, ask: &PermissionQuery<'_>) -> [&'static str; 2] {
    [Dialect::Aws, Dialect::Minio].map(|dialect| {
        let Ok(policy) = Policy::parse_as(dialect, text, kind) else { return "-" };
        let [old, stored] = stored_forms(&policy).map(|it| Policy::stored(&it).expect("valid"));
        assert_eq!((stored.text(), stored.dialect()), (text, dialect));
        assert_eq!((old.text(), old.dialect()), (text, dialect));
        if is_allowed(&stored, kind, ask) { "yes" } else { "no" }
    })
}

fn is_allowed(policy: &Policy, kind: PolicyKind<'_>, ask: &PermissionQuery<'_>) -> bool {
    let named = [ExplainedPolicy { name: "policy", policy }];
    let policies = match kind {
        PolicyKind::Identity => Policies { identity: &named, ..Policies::default() },
        PolicyKind::Bucket(_) => Policies { bucket: Some(named[0]), ..Policies::default() },
    };
    decide(ask, &policies).effect == Effect::Allowed
}

#[test]
fn actions_and_resources_follow_the_dialect() {
    for [asked, written, aws, minio] in rows::<4>(REQUESTS) {
        let words: Vec<&str> = written.split(' ').collect();
        let element = if words[1].starts_with('!') { "NotAction" } else { "Action" };
        let mut statements = vec![json!({"Effect": words[0],
            element: words[1].trim_start_matches('!'),
            "Resource": format!("arn:aws:s3:::{}", words[2])})];
        if words[0] == "Deny" {
            statements.push(json!({"Effect": "Allow", "Action": "*", "Resource": "*"}));
        }
        let words: Vec<&str> = asked.split(' ').collect();
        let ask = PermissionQuery {
            principal: Principal::User("alice"),
            action: words[0],
            resource: &format!("arn:aws:s3:::{}", words[1]),
            facts: &request(words.get(2).copied().unwrap_or_default()),
        };
        let found = outcomes(&document(&statements), PolicyKind::Identity, &ask);
        assert_eq!(found, [aws, minio], "{asked} under {written}");
    }
}

#[test]
fn conditions_follow_the_dialect() {
    let facts = &request("ListObjects");
    let principal = Principal::User("alice");
    let ask =
        PermissionQuery { principal, action: "s3:ListBucket", resource: "arn:aws:s3:::b", facts };
    for [operator, key, value, aws, minio] in rows::<5>(CONDITIONS) {
        let value: Value = serde_json::from_str(value).expect("JSON");
        let text = document(&[json!({"Effect": "Allow", "Action": "s3:*", "Resource": "*",
            "Condition": {operator: {key: value}}})]);
        assert_eq!(outcomes(&text, PolicyKind::Identity, &ask), [aws, minio], "{text}");
    }
}

fn bucket_policy(effect: &str, principal: &str) -> String {
    document(&[json!({"Effect": effect, "Principal": {"AWS": principal},
        "Action": ["s3:GetObject", "s3:List*"], "Resource": "arn:aws:s3:::b/*"})])
}

#[test]
fn bucket_policy_of_minio_applies_to_anonymous_requests_only() {
    let facts = &request("");
    for (principal, action, resource, expected) in [
        (Principal::Anonymous, "s3:GetObject", "arn:aws:s3:::b/k", ["yes", "yes"]),
        (Principal::Anonymous, "s3:GetObjectVersion", "arn:aws:s3:::b/k", ["no", "yes"]),
        (Principal::Anonymous, "s3:ListBucket", "arn:aws:s3:::b", ["no", "no"]),
        (Principal::User("alice"), "s3:GetObject", "arn:aws:s3:::b/k", ["yes", "no"]),
    ] {
        let ask = PermissionQuery { principal, action, resource, facts };
        let found = outcomes(&bucket_policy("Allow", "*"), PolicyKind::Bucket("b"), &ask);
        assert_eq!(found, expected, "{principal:?} {action}");
    }
}

/// Earlier releases read `arn:aws:iam::bob:root` as root, and what they stored keeps that meaning.
#[test]
fn named_account_is_that_user_in_new_policies() {
    let kind = PolicyKind::Bucket("b");
    let facts = &request("");
    for (effect, account, principal, is_new_allowed, is_old_allowed) in [
        ("Allow", "bob", Principal::User("bob"), true, false),
        ("Allow", "bob", Principal::User("alice"), false, false),
        ("Allow", "123456789012", Principal::User("bob"), false, false),
        ("Deny", "bob", Principal::Root, true, false),
        ("Deny", "admin", Principal::Root, false, false),
    ] {
        let text = bucket_policy(effect, &format!("arn:aws:iam::{account}:root"));
        let [marked, new] = stored_forms(&Policy::parse(&text, kind).expect("valid"));
        let ask = PermissionQuery {
            principal,
            action: "s3:GetObject",
            resource: "arn:aws:s3:::b/k",
            facts,
        };
        let found = [marked, new, text.clone()]
            .map(|stored| is_allowed(&Policy::stored(&stored).expect("valid"), kind, &ask));
        assert_eq!(found, [is_new_allowed, is_new_allowed, is_old_allowed], "{principal:?} {text}");
    }
}

/// Older nodes read the stored text as a plain document, and refuse the whole directory if it is
/// not JSON or is too long.
#[test]
fn stored_dialect_is_readable_by_older_nodes_and_cannot_be_forged() {
    let text = document(&[json!({"Effect": "Allow", "Action": "s3:*", "Resource": "*"})]);
    let parse = |text: &str| Policy::parse_as(Dialect::Minio, text, PolicyKind::Identity);
    let [stored, _] = stored_forms(&parse(&text).expect("valid"));
    assert_eq!(serde_json::from_str::<Value>(&stored).expect("JSON").to_string(), text);
    assert!(parse(&(" ".repeat(IDENTITY_POLICY_BYTES_MAX - text.len()) + &text)).is_err());

    let twice = stored.clone() + &stored[text.len()..];
    for forged in [stored, twice] {
        let sent = Policy::parse(&forged, PolicyKind::Identity).expect("valid");
        for stored in stored_forms(&sent) {
            assert_eq!(Policy::stored(&stored).expect("valid").dialect(), Dialect::Aws);
        }
    }
}

#[test]
fn dialect_is_a_field_of_the_header_and_cannot_be_forged() {
    let text = document(&[json!({"Effect": "Allow", "Action": "s3:*", "Resource": "*"})]);
    let policy = Policy::parse_as(Dialect::Minio, &text, PolicyKind::Identity).expect("valid");
    let [marked, stored] = stored_forms(&policy);
    assert_eq!(stored, format!("{{\"dialect\":\"minio\"}}\n{text}"));
    assert_eq!(Policy::stored(&stored).expect("valid").as_stored().canonical(), marked);

    assert!(Policy::parse(&stored, PolicyKind::Identity).is_err());
    assert!(Policy::imported(Dialect::Aws, &stored).is_err());
    for unknown in [r#"{"dialect":"other"}"#, r#"{"dialect":"minio","limit":1}"#] {
        assert!(Policy::stored(&format!("{unknown}\n{text}")).is_err(), "{unknown}");
    }
}

/// The Allow is in MinIO's dialect, as that of `readonly` is, and the Deny in AWS's.
#[test]
fn a_denied_action_allows_no_other_through_minios_rules() {
    let cases = "
        request                      | Allow              | Deny                    | allowed
        s3:GetObjectVersion b/k      | s3:GetObject       | s3:GetObject b/*        | no
        s3:GetObjectVersion other/k  | s3:GetObject       | s3:GetObject b/*        | yes
        s3:GetObjectVersion b/k      | s3:*               | s3:GetObject b/*        | yes
        s3:DeleteObjectVersion b/k   | s3:DeleteObject    | s3:DeleteObject b/*     | no
        s3:ListBucketVersions b      | s3:ListBucket      | s3:ListBucket b         | no
        s3:PutObjectAcl b/k          | s3:PutBucketPolicy | s3:PutBucketPolicy b    | no
        s3:PutObjectAcl b/k          | s3:*               | s3:PutBucketPolicy b    | yes
    ";
    let policy = |dialect: Dialect, effect: &str, action: &str, resource: &str| {
        let resource = format!("arn:aws:s3:::{resource}");
        let text = document(&[json!({"Effect": effect, "Action": action, "Resource": resource})]);
        Policy::parse_as(dialect, &text, PolicyKind::Identity).expect("it is valid")
    };
    for [asked, allowed, denied, expected] in rows(cases) {
        let allow = policy(Dialect::Minio, "Allow", allowed, "*");
        let (action, resource) = denied.split_once(' ').expect("two words");
        let deny = policy(Dialect::Aws, "Deny", action, resource);
        let identity = [&allow, &deny].map(|policy| ExplainedPolicy { name: "policy", policy });
        let (action, resource) = asked.split_once(' ').expect("two words");
        let resource = format!("arn:aws:s3:::{resource}");
        let facts = request("");
        let ask = PermissionQuery {
            principal: Principal::User("alice"),
            action,
            resource: &resource,
            facts: &facts,
        };
        let decision = decide(&ask, &Policies { identity: &identity, ..Policies::default() });
        assert_eq!(decision.effect == Effect::Allowed, expected == "yes", "{asked}, {allowed}");
    }
}

#[test]
fn tags_of_an_upload_do_not_pass_for_the_stored_ones() {
    let condition = json!({"StringEquals": {"s3:ExistingObjectTag/team": "red"}});
    let everything = json!({"Effect": "Allow", "Action": "s3:*", "Resource": "*"});
    for (effect, stored, sent, expected) in [
        ("Allow", "blue", "red", "no"),
        ("Allow", "red", "blue", "no"),
        ("Allow", "red", "red", "yes"),
        ("Deny", "red", "blue", "no"),
        ("Deny", "blue", "red", "no"),
        ("Deny", "blue", "blue", "yes"),
    ] {
        let mut statements = vec![json!({"Effect": effect, "Action": "s3:PutObject",
            "Resource": "*", "Condition": condition})];
        statements.extend((effect == "Deny").then(|| everything.clone()));
        let tags = [("s3:existingobjecttag/team", stored), ("s3:requestobjecttag/team", sent)];
        let known = tags.into_iter().map(|(key, tag)| (key.to_owned(), vec![tag.to_owned()]));
        let ask = PermissionQuery {
            principal: Principal::User("alice"),
            action: "s3:PutObject",
            resource: "arn:aws:s3:::b/k",
            facts: &Request { known: Known(known.collect()), operation: "PutObject" },
        };
        let [_, minio] = outcomes(&document(&statements), PolicyKind::Identity, &ask);
        assert_eq!(minio, expected, "{effect}: {sent} over {stored}");
    }
}

#[test]
fn a_policy_that_allows_less_than_in_minio_says_what_to_add() {
    let cases = "
        actions                                | resources           | advice
        s3:*                                   | b/*                 | add arn:aws:s3:::b)
        s3:*                                   | ${aws:username}/*   | cannot change or delete
        s3:*                                   | b b/*               | -
        s3:*                                   | b* b/*              | -
        s3:*                                   | b/dir/*             | -
        s3:GetObject s3:ListBucket             | b/*                 | -
        s3:DeleteObject                        | b/dir/*             | add s3:DeleteObjectVersion
        s3:DeleteObject s3:DeleteObjectVersion | b/*                 | -
        admin:EnableUser                       | *                   | add admin:DisableUser
        admin:*                                | *                   | -
    ";
    for [actions, resources, expected] in rows(cases) {
        let actions: Vec<_> = actions.split(' ').collect();
        let statement = |name| {
            let resource = format!("arn:aws:s3:::{name}");
            json!({"Effect": "Allow", "Action": actions, "Resource": resource})
        };
        let text = document(&resources.split(' ').map(statement).collect::<Vec<_>>());
        let advice = Policy::imported(Dialect::Minio, &text).expect("valid").narrowed();
        let advice = advice.as_deref().unwrap_or("-");
        assert!(
            advice.contains(expected) && (advice == "-") == (expected == "-"),
            "{text} {advice}"
        );
    }
    assert!(holdfast_iam::canned().iter().all(|(_, policy)| policy.narrowed().is_none()));
}

#[test]
fn an_arn_that_names_nothing_is_rejected() {
    for (action, arn) in [("s3:*", "arn:aws:s3:::"), ("kms:*", "arn:minio:kms:::")] {
        let text = document(&[json!({"Effect": "Deny", "Action": action, "Resource": arn})]);
        assert!(Policy::parse_as(Dialect::Minio, &text, PolicyKind::Identity).is_err(), "{arn}");
    }
}
