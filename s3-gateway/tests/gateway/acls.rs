//! ACLs and object ownership, tested through the whole service over HTTP.

use crate::support::{Answer, Call, Harness, begun_in_parts, get, put, put_in_parts};

const ALL: &str = "http://acs.amazonaws.com/groups/global/AllUsers";
const AUTHENTICATED_USERS_URI: &str = "http://acs.amazonaws.com/groups/global/AuthenticatedUsers";

/// Sets a canned ACL.
async fn set(harness: &Harness, path: &str, acl: &str) -> Answer {
    Call::new("PUT", &format!("{path}?acl")).header("x-amz-acl", acl).send(harness).await
}

/// The permissions and the group URIs in the ACL of `path`.
async fn grants(harness: &Harness, path: &str) -> (String, Vec<String>) {
    let answer = get(harness, &format!("{path}?acl")).await;
    (answer.ok().tags("Permission").join(" "), answer.tags("URI"))
}

/// Each canned ACL, on a bucket and on an object, is shown as the right grants and gives the right
/// access to a user without permissions and to an anonymous client.
#[tokio::test]
async fn canned_lists_let_in_whom_they_name() {
    let harness = Harness::with_bucket().await;
    harness.user("bob", "").await;
    put(&harness, "/bkt/k", b"v").await.ok();
    let tried = |path: &'static str| {
        let (call, harness) = (Call::new("GET", path), &harness);
        async move {
            let by = call.clone().by("bob").send(harness).await.status;
            (by, call.send_unsigned(harness).await.status)
        }
    };
    let all = || vec![ALL.to_owned()];
    for (acl, shown, groups, status) in [
        ("private", "FULL_CONTROL", vec![], (403, 403)),
        (
            "authenticated-read",
            "READ FULL_CONTROL",
            vec![AUTHENTICATED_USERS_URI.to_owned()],
            (200, 403),
        ),
        ("public-read", "READ FULL_CONTROL", all(), (200, 200)),
        ("public-read-write", "READ WRITE FULL_CONTROL", [all(), all()].concat(), (200, 200)),
        ("bucket-owner-full-control", "FULL_CONTROL", vec![], (403, 403)),
    ] {
        for path in ["/bkt", "/bkt/k"] {
            set(&harness, path, acl).await.ok();
            assert_eq!(
                grants(&harness, path).await,
                (shown.to_owned(), groups.clone()),
                "{path}: {acl}"
            );
            assert_eq!(tried(path).await, status, "{path}: {acl}");
            set(&harness, path, "private").await.ok();
        }
    }
    let write = || Call::new("PUT", "/bkt/new").body("v").by("bob").send(&harness);
    write().await.refused(403, "AccessDenied");
    set(&harness, "/bkt", "public-read-write").await.ok();
    write().await.ok();
    Call::new("PUT", "/bkt?acl")
        .header("x-amz-acl", "private")
        .by("bob")
        .send(&harness)
        .await
        .refused(403, "AccessDenied");
}

/// An object gets the ACL that its PUT, multipart upload or copy specified. It inherits none from
/// the source of a copy or from the object that it replaces.
#[tokio::test]
async fn objects_have_the_list_that_their_upload_named() {
    let harness = Harness::with_bucket().await;
    let public = "READ FULL_CONTROL";
    let named = |method, path| Call::new(method, path).header("x-amz-acl", "public-read");
    named("PUT", "/bkt/k").body("v").send(&harness).await.ok();
    put_in_parts(&harness, named("POST", "/bkt/parts?uploads")).await;
    named("PUT", "/bkt/copy").header("x-amz-copy-source", "/bkt/k").send(&harness).await.ok();
    for path in ["/bkt/k", "/bkt/parts", "/bkt/copy"] {
        assert_eq!(grants(&harness, path).await.0, public, "{path}");
        assert_eq!(get(&harness, path).await.header("x-amz-acl"), "", "{path}");
    }
    Call::new("PUT", "/bkt/plain").header("x-amz-copy-source", "/bkt/k").send(&harness).await.ok();
    put(&harness, "/bkt/k", b"v").await.ok();
    for path in ["/bkt/plain", "/bkt/k"] {
        assert_eq!(grants(&harness, path).await.0, "FULL_CONTROL", "{path}");
    }
}

/// Grants in XML or headers are accepted if they equal a canned ACL, and refused otherwise.
/// Changing an ACL leaves the object's ETag unchanged.
#[tokio::test]
async fn grants_are_canned_lists_or_refused() {
    let harness = Harness::with_bucket().await;
    let made = put(&harness, "/bkt/k", b"v").await.ok().clone();
    set(&harness, "/bkt/k", "public-read").await.ok();
    let shown = get(&harness, "/bkt/k?acl").await.text();
    set(&harness, "/bkt/k", "private").await.ok();
    let send = |xml: String| Call::new("PUT", "/bkt/k?acl").body(xml).send(&harness);
    send(shown.clone()).await.ok();
    assert_eq!(grants(&harness, "/bkt/k").await.0, "READ FULL_CONTROL");
    assert_eq!(get(&harness, "/bkt/k").await.header("etag"), made.header("etag"));
    for (from, to) in [("READ<", "READ_ACP<"), ("FULL_CONTROL", "READ"), (">root<", ">bob<")] {
        let other = shown.replace(from, to);
        assert_ne!(other, shown);
        send(other).await.refused(400, "AccessControlListNotSupported");
    }
    let granted =
        Call::new("PUT", "/bkt?acl").header("x-amz-grant-read", &format!("uri=\"{ALL}\""));
    granted.send(&harness).await.ok();
    assert_eq!(grants(&harness, "/bkt").await.0, "READ FULL_CONTROL");
    Call::new("PUT", "/bkt?acl").send(&harness).await.refused(400, "MissingSecurityHeader");
    set(&harness, "/bkt", "public-raed").await.refused(400, "InvalidArgument");
    set(&harness, "/bkt/none", "private").await.refused(404, "NoSuchKey");
}

/// `BlockPublicAcls` refuses every way of setting a public ACL, and `IgnorePublicAcls` disables the
/// existing ones.
#[tokio::test]
async fn public_lists_can_be_blocked() {
    let harness = Harness::with_bucket().await;
    let named =
        |method, path| Call::new(method, path).header("x-amz-acl", "public-read").send(&harness);
    named("PUT", "/bkt/k").await.ok();
    let block = |switch: &str| {
        let xml = format!(
            "<PublicAccessBlockConfiguration><{switch}>true</{switch}></PublicAccessBlockConfiguration>"
        );
        Call::new("PUT", "/bkt?publicAccessBlock").body(xml).send(&harness)
    };
    block("BlockPublicAcls").await.ok();
    for (method, path) in
        [("PUT", "/bkt/k"), ("PUT", "/bkt/k?acl"), ("PUT", "/bkt?acl"), ("POST", "/bkt/k?uploads")]
    {
        named(method, path).await.refused(403, "AccessDenied");
    }
    let shown = get(&harness, "/bkt/k?acl").await.text();
    Call::new("PUT", "/bkt/k?acl").body(shown).send(&harness).await.refused(403, "AccessDenied");
    let read = || Call::new("GET", "/bkt/k").send_unsigned(&harness);
    read().await.ok();
    block("IgnorePublicAcls").await.ok();
    read().await.refused(403, "AccessDenied");
}

/// A user who can write only through the bucket's policy or ACL can read the objects they uploaded.
/// A user who writes through their own policy cannot, and neither can a new user with the same
/// name.
#[tokio::test]
async fn guests_alone_own_what_they_write() {
    let harness = Harness::with_bucket().await;
    let write = r#""Effect": "Allow", "Action": "s3:PutObject", "Resource": "arn:aws:s3:::bkt/*""#;
    harness.user("anna", &format!("{{{write}}}")).await;
    harness.user("bert", "").await;
    let call = |method, user: &str| Call::new(method, &format!("/bkt/{user}")).by(user);
    let written = async |user: &str| {
        call("PUT", user).body("v").send(&harness).await.ok();
        let whole = call("GET", user).send(&harness).await.status;
        put_in_parts(&harness, Call::new("POST", &format!("/bkt/{user}?uploads")).by(user)).await;
        [whole, call("GET", user).send(&harness).await.status]
    };
    assert_eq!(written("anna").await, [403; 2]);
    set(&harness, "/bkt", "public-read-write").await.ok();
    assert_eq!([written("anna").await, written("bert").await], [[403; 2], [200; 2]]);
    set(&harness, "/bkt", "private").await.ok();
    let policy =
        format!(r#"{{"Version": "2012-10-17", "Statement": {{{write}, "Principal": "*"}}}}"#);
    Call::new("PUT", "/bkt?policy").body(policy).send(&harness).await.ok();
    assert_eq!([written("anna").await, written("bert").await], [[403; 2], [200; 2]]);
    harness.remove_user("bert").await;
    harness.user("bert", "").await;
    call("GET", "bert").send(&harness).await.refused(403, "AccessDenied");
}

/// The ACL and tags of a multipart upload are authorized again at completion. Completion fails if
/// public ACLs were blocked or the user lost the permission meanwhile, and succeeds once that is
/// undone.
#[tokio::test]
async fn uploads_end_by_the_rights_of_their_end() {
    let harness = Harness::with_bucket().await;
    let may = |actions: &str| {
        format!(r#"{{"Effect": "Allow", "Action": [{actions}], "Resource": "arn:aws:s3:::bkt/*"}}"#)
    };
    let all = may(r#""s3:PutObject", "s3:PutObjectAcl", "s3:PutObjectTagging""#);
    harness.user("anna", &all).await;
    let begun = async |key: &str, header: &str, value: &str| {
        let create = Call::new("POST", &format!("/bkt/{key}?uploads")).header(header, value);
        begun_in_parts(&harness, create.by("anna")).await.by("anna")
    };
    let public = begun("public", "x-amz-acl", "public-read").await;
    let tagged = begun("tagged", "x-amz-tagging", "a=b").await;
    let end = |call: &Call| call.clone().send(&harness);
    let block = "<PublicAccessBlockConfiguration><BlockPublicAcls>true</BlockPublicAcls></PublicAccessBlockConfiguration>";
    Call::new("PUT", "/bkt?publicAccessBlock").body(block).send(&harness).await.ok();
    end(&public).await.refused(403, "AccessDenied");
    Call::new("DELETE", "/bkt?publicAccessBlock").send(&harness).await.ok();
    harness.user("anna", &may(r#""s3:PutObject""#)).await;
    harness.pass_time();
    for call in [&public, &tagged] {
        end(call).await.refused(403, "AccessDenied");
    }
    harness.user("anna", &all).await;
    for call in [&public, &tagged, &public] {
        end(call).await.ok();
    }
    Call::new("GET", "/bkt/public").send_unsigned(&harness).await.ok();
}

/// With `BucketOwnerEnforced`, ACLs cannot be set and existing ones have no effect.
#[tokio::test]
async fn ownership_turns_lists_off() {
    let harness = Harness::with_bucket().await;
    let enforce = |ownership: &str| {
        let xml = format!(
            "<OwnershipControls><Rule><ObjectOwnership>{ownership}</ObjectOwnership></Rule></OwnershipControls>"
        );
        Call::new("PUT", "/bkt?ownershipControls").body(xml).send(&harness)
    };
    let controls = "/bkt?ownershipControls";
    get(&harness, controls).await.refused(404, "OwnershipControlsNotFoundError");
    enforce("Nobody").await.refused(400, "InvalidArgument");
    set(&harness, "/bkt", "public-read").await.ok();
    enforce("BucketOwnerEnforced").await.refused(400, "InvalidBucketAclWithObjectOwnership");
    set(&harness, "/bkt", "private").await.ok();
    Call::new("PUT", "/bkt/k")
        .header("x-amz-acl", "public-read")
        .body("v")
        .send(&harness)
        .await
        .ok();
    enforce("BucketOwnerEnforced").await.ok();
    assert_eq!(get(&harness, controls).await.tag("ObjectOwnership"), "BucketOwnerEnforced");
    Call::new("GET", "/bkt/k").send_unsigned(&harness).await.refused(403, "AccessDenied");
    assert_eq!(grants(&harness, "/bkt/k").await.0, "FULL_CONTROL");
    for acl in ["private", "public-read"] {
        for path in ["/bkt?acl", "/bkt/k?acl", "/bkt/new"] {
            let call = Call::new("PUT", path).header("x-amz-acl", acl).send(&harness).await;
            call.refused(400, "AccessControlListNotSupported");
        }
    }
    Call::new("PUT", "/bkt/new")
        .header("x-amz-acl", "bucket-owner-full-control")
        .send(&harness)
        .await
        .ok();
    for _ in 0..2 {
        assert_eq!(Call::new("DELETE", controls).send(&harness).await.status, 204);
    }
    get(&harness, controls).await.refused(404, "OwnershipControlsNotFoundError");
}

/// `CreateBucket` applies the ACL and ownership in its headers, or creates no bucket. Creating the
/// bucket again changes nothing.
#[tokio::test]
async fn new_buckets_have_what_was_asked_for() {
    let harness = Harness::new();
    let make = |path: &str, headers: &[(&str, &str)]| {
        let call = Call::new("PUT", path);
        headers.iter().fold(call, |call, (name, value)| call.header(name, value)).send(&harness)
    };
    let (acl, ownership) = ("x-amz-acl", "x-amz-object-ownership");
    make("/one", &[(acl, "public-read"), (ownership, "ObjectWriter")]).await.ok();
    assert_eq!(grants(&harness, "/one").await.0, "READ FULL_CONTROL");
    assert_eq!(
        get(&harness, "/one?ownershipControls").await.tag("ObjectOwnership"),
        "ObjectWriter"
    );
    make("/one", &[]).await.ok();
    make("/one", &[(acl, "public-read")]).await.ok();
    make("/one", &[(acl, "public-read-write")]).await.refused(409, "BucketAlreadyExists");
    assert_eq!(grants(&harness, "/one").await.0, "READ FULL_CONTROL");
    let both = [(acl, "public-read"), (ownership, "BucketOwnerEnforced")];
    make("/two", &both).await.refused(400, "InvalidBucketAclWithObjectOwnership");
    make("/two", &[(ownership, "Nobody")]).await.refused(400, "InvalidArgument");
    assert_eq!(get(&harness, "/two").await.status, 404);
}
