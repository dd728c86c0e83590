//! Checks the unknown elements of an XML request. Refuses those that an operation must not ignore,
//! and removes the harmless ones (INV-GATE-3).
//!
//! s3s cannot tell these two kinds apart. It skips every unknown child of a root or a list, and
//! fails on every other unknown element.

use std::{ops::Range, sync::LazyLock};

use holdfast_engine_api::StoreError;
use quick_xml::{Reader, events::Event, name::QName};

use crate::headers::significance::is_significant;

/// Documents that delete data, protect it or grant access. No unknown element in them is harmless.
/// Each string names a root element, followed by the elements that may appear in it at any depth.
const STRICT: &[&str] = &[
    "AccessControlPolicy AccessControlList DisplayName EmailAddress Grant Grantee ID Owner \
     Permission URI",
    // Only the empty configuration, which turns logging off, is accepted.
    "BucketLoggingStatus",
    "CORSConfiguration AllowedHeader AllowedMethod AllowedOrigin CORSRule ExposeHeader ID \
     MaxAgeSeconds",
    "Delete ETag Key LastModifiedTime Object Quiet Size VersionId",
    "LegalHold Status",
    // `ExpiryUpdatedAt` is where MinIO's archives record when the rules last changed.
    "LifecycleConfiguration AbortIncompleteMultipartUpload And Date Days DaysAfterInitiation \
     DelMarkerExpiration Expiration ExpiredObjectAllVersions ExpiredObjectDeleteMarker \
     ExpiryUpdatedAt Filter ID Key NewerNoncurrentVersions NoncurrentDays \
     NoncurrentVersionExpiration NoncurrentVersionTransition ObjectSizeGreaterThan \
     ObjectSizeLessThan Prefix Rule Status StorageClass Tag Transition Value",
    "ObjectLockConfiguration Days DefaultRetention Mode ObjectLockEnabled Rule Years",
    "OwnershipControls ObjectOwnership Rule",
    "PublicAccessBlockConfiguration BlockPublicAcls BlockPublicPolicy IgnorePublicAcls \
     RestrictPublicBuckets",
    // The other elements ask for a query, or for a copy in another bucket.
    "RestoreRequest Days Description GlacierJobParameters Tier",
    "Retention Mode RetainUntilDate",
    "ServerSideEncryptionConfiguration ApplyServerSideEncryptionByDefault BucketKeyEnabled \
     KMSMasterKeyID Rule SSEAlgorithm",
    "Tagging Key Tag TagSet Value",
    // `RoutingRules` is accepted only if it is empty.
    "WebsiteConfiguration ErrorDocument HostName IndexDocument Key Protocol RedirectAllRequestsTo \
     RoutingRules Suffix",
];

/// The other documents, in the same form. Their unknown elements may be harmless.
const LENIENT: &[&str] = &[
    "CompleteMultipartUpload ChecksumCRC32 ChecksumCRC32C ChecksumCRC64NVME ChecksumSHA1 \
     ChecksumSHA256 ETag Part PartNumber",
    // The operation refuses `Bucket` and `Location`, which describe directory buckets.
    "CreateBucketConfiguration Bucket DataRedundancy Key Location LocationConstraint Name Tag \
     Tags Type Value",
    "NotificationConfiguration CloudFunction CloudFunctionConfiguration Event Filter FilterRule \
     Id Name Queue QueueConfiguration S3Key Topic TopicConfiguration Value",
    "RequestPaymentConfiguration Payer",
    "VersioningConfiguration MfaDelete Status",
];

/// Lenient documents that remove a setting when they are empty. If all known elements below the
/// root are [`CONTAINER_ELEMENTS`], an unknown element is refused. Ignoring that element would
/// leave the document empty, and so remove the setting.
const CLEARING: &str = "NotificationConfiguration";

/// Elements of which Holdfast implements every child that S3 has, each with those children. Any
/// other child is misspelled or misplaced, and not a missing feature.
const COMPLETE: [(&str, &str); 6] = [
    ("CORSConfiguration", "CORSRule"),
    ("CORSRule", "AllowedHeader AllowedMethod AllowedOrigin ExposeHeader ID MaxAgeSeconds"),
    ("Tag", "Key Value"),
    ("TagSet", "Tag"),
    ("Tagging", "TagSet"),
    ("Tags", "Tag"),
];

/// The element that blocks types of encryption, and its only content that blocks none. Holdfast
/// cannot block one, so this content is all that it can honour.
const BLOCKS_NOTHING: (&str, &str) =
    ("BlockedEncryptionTypes", "<EncryptionType>NONE</EncryptionType>");

/// Elements that select objects. Every child narrows the selection, so no unknown child is
/// harmless.
const SELECTORS: &str = "Filter FilterRule S3Key";

/// Elements that contain integers. s3s stops at the first character that is not a digit, so it
/// would read `1,000` days as one day.
const NUMBERS: &str = "Days DaysAfterInitiation MaxAgeSeconds NewerNoncurrentVersions \
    NoncurrentDays ObjectSizeGreaterThan ObjectSizeLessThan PartNumber Size Years";

/// Elements that contain only other elements. s3s ignores text in them, so `<Filter>tmp/</Filter>`
/// would select every object.
const CONTAINER_ELEMENTS: &str = "AbortIncompleteMultipartUpload AccessControlList And Bucket \
    CORSRule CloudFunctionConfiguration DefaultRetention DelMarkerExpiration Expiration Filter \
    FilterRule Grant Grantee Location NoncurrentVersionExpiration Object Owner Part \
    QueueConfiguration Rule S3Key Tag TagSet Tags TopicConfiguration ErrorDocument IndexDocument \
    RedirectAllRequestsTo RoutingRules NoncurrentVersionTransition Transition";

/// The known elements of one kind of document.
struct Schema {
    root: &'static str,
    /// Each element with its content, and whether it is one of [`SELECTORS`].
    elements: Vec<(&'static str, AllowedContent, bool)>,
    is_strict: bool,
}

impl Schema {
    fn of(root: &str) -> Option<&'static Self> {
        static ALL: LazyLock<Vec<Schema>> = LazyLock::new(|| {
            let strict = STRICT.iter().map(|text| Schema::parse(text, true));
            strict.chain(LENIENT.iter().map(|text| Schema::parse(text, false))).collect()
        });
        ALL.iter().find(|schema| schema.root == root)
    }

    fn parse(text: &'static str, is_strict: bool) -> Self {
        let mut names = text.split(' ');
        let root = names.next().unwrap_or_default();
        let elements = names.map(|name| (name, AllowedContent::of(name), lists(SELECTORS, name)));
        Self { root, elements: elements.collect(), is_strict }
    }

    /// Whether an unknown element, or one inside it, can be ignored. A name that matches a known
    /// name in any letter case is not harmless, because the client has misspelled or misplaced it.
    /// A name that ends in `Configuration` is not harmless either, because it requests a feature.
    fn is_harmless(&self, name: &str) -> bool {
        !self.is_strict
            && !is_significant(name)
            && !name.ends_with("Configuration")
            && !self.elements.iter().any(|(known, ..)| known.eq_ignore_ascii_case(name))
    }
}

fn lists(names: &str, name: &str) -> bool {
    names.split(' ').any(|listed| listed == name)
}

/// The content that is allowed at the current position.
#[derive(Clone, Copy, PartialEq, Eq)]
enum AllowedContent {
    Elements,
    Number,
    Text,
}

impl AllowedContent {
    fn of(element: &str) -> Self {
        match element {
            element if lists(NUMBERS, element) => Self::Number,
            element if lists(CONTAINER_ELEMENTS, element) => Self::Elements,
            _ => Self::Text,
        }
    }

    /// Refuses text that s3s would ignore or misread.
    fn check(self, text: &[u8]) -> Result<(), StoreError> {
        let shown = String::from_utf8_lossy(text);
        match self {
            Self::Elements if !text.trim_ascii().is_empty() => {
                Err(malformed(&format!("found text {shown:?} where elements are expected")))
            }
            Self::Number if !is_integer(text) => {
                Err(malformed(&format!("{shown:?} is not a number")))
            }
            _ => Ok(()),
        }
    }
}

/// Returns `xml` without its harmless unknown elements; `None` if it has none. Unknown roots and
/// most syntax errors are left to the parser that reads the document next.
///
/// # Errors
/// When the operation would ignore an element that is not harmless, or would ignore or misread
/// text. Also when the document has CDATA, or an unknown element is not closed.
pub(crate) fn check(xml: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
    // The reader's positions do not count a byte order mark.
    let xml = xml.strip_prefix("\u{feff}".as_bytes()).unwrap_or(xml);
    let mut kept = Vec::new();
    let mut from = 0;
    for_each_harmless(xml, |range| {
        kept.extend_from_slice(&xml[from..range.start]);
        from = range.end;
    })?;
    Ok((from > 0).then(|| {
        kept.extend_from_slice(&xml[from..]);
        kept
    }))
}

/// Calls `found` with the position of each harmless unknown element, in order.
fn for_each_harmless(xml: &[u8], mut found: impl FnMut(Range<usize>)) -> Result<(), StoreError> {
    let mut reader = Reader::from_reader(xml);
    let mut schema: Option<&Schema> = None;
    // The open elements, as in `Schema::elements`.
    let mut open: Vec<(&str, AllowedContent, bool)> = Vec::new();
    let mut has_value = false;
    let mut ignored: Option<String> = None;
    loop {
        let start = reader.buffer_position() as usize;
        let root = (schema.map_or("", |it| it.root), AllowedContent::Elements, false);
        let (parent, inside, in_selector) = open.last().copied().unwrap_or(root);
        let (element, is_open) = match reader.read_event() {
            Ok(Event::Start(element)) => (element, true),
            Ok(Event::Empty(element)) => (element, false),
            Ok(Event::Text(text)) if schema.is_some() => {
                inside.check(&text)?;
                continue;
            }
            Ok(Event::GeneralRef(name)) if schema.is_some() => {
                inside.check(&name)?;
                continue;
            }
            Ok(Event::CData(_)) if schema.is_some() => {
                let message =
                    "CDATA is not supported; send plain text, escaped with &lt; and &amp;";
                return Err(malformed(message));
            }
            Ok(Event::End(_)) => {
                open.pop();
                continue;
            }
            Ok(Event::Eof) => break,
            Err(_) => return Ok(()),
            Ok(_) => continue,
        };
        let name = String::from_utf8_lossy(element.local_name().into_inner());
        let Some(schema) = schema else {
            schema = Schema::of(&name);
            if schema.is_none() {
                return Ok(());
            }
            continue;
        };
        check_child(parent, &name)?;
        if let Some(known) = schema.elements.iter().find(|it| it.0 == name) {
            open.extend(is_open.then_some(*known));
            has_value |= known.1 != AllowedContent::Elements;
        } else if inside == AllowedContent::Elements && !in_selector && schema.is_harmless(&name) {
            if is_open {
                skip_content(&mut reader, schema)?;
            }
            found(start..reader.buffer_position() as usize);
            ignored = Some(name.into_owned());
        } else if schema.root == "ServerSideEncryptionConfiguration"
            && name == BLOCKS_NOTHING.0
            && (!is_open || blocks_nothing(xml, &mut reader, element.name()))
        {
            found(start..reader.buffer_position() as usize);
        } else {
            return Err(unknown(schema, &name));
        }
    }
    let clearing = schema.filter(|it| !has_value && lists(CLEARING, it.root));
    clearing.zip(ignored).map_or(Ok(()), |(schema, name)| Err(unknown(schema, &name)))
}

/// Reads to the end of `BlockedEncryptionTypes`, and returns whether it names no type.
fn blocks_nothing(xml: &[u8], reader: &mut Reader<&[u8]>, element: QName<'_>) -> bool {
    let Ok(span) = reader.read_to_end(element) else { return false };
    let mut content = xml[span.start as usize..span.end as usize].to_vec();
    content.retain(|byte| !byte.is_ascii_whitespace());
    content.is_empty() || content == BLOCKS_NOTHING.1.as_bytes()
}

/// Refuses a child that one of the [`COMPLETE`] elements cannot have.
fn check_child(parent: &str, name: &str) -> Result<(), StoreError> {
    match COMPLETE.iter().find(|(complete, _)| *complete == parent) {
        Some((_, children)) if !lists(children, name) => {
            let children = children.replace(' ', ", ");
            Err(malformed(&format!("{parent} has no element {name:?}; it takes only {children}")))
        }
        _ => Ok(()),
    }
}

/// Reads to the end of an unknown element, all of whose descendants must be harmless too.
fn skip_content(reader: &mut Reader<&[u8]>, schema: &Schema) -> Result<(), StoreError> {
    let mut depth = 1_usize;
    while depth > 0 {
        let element = match reader.read_event() {
            Ok(Event::Start(element)) => {
                depth += 1;
                element
            }
            Ok(Event::Empty(element)) => element,
            Ok(Event::End(_)) => {
                depth -= 1;
                continue;
            }
            Ok(Event::Eof) | Err(_) => return Err(malformed("an element is not closed")),
            Ok(_) => continue,
        };
        let name = String::from_utf8_lossy(element.local_name().into_inner());
        if !schema.is_harmless(&name) {
            return Err(unknown(schema, &name));
        }
    }
    Ok(())
}

/// Whether a document has nothing but its root element.
pub(crate) fn is_empty(xml: &[u8]) -> bool {
    let (mut reader, mut elements) = (Reader::from_reader(xml), 0);
    loop {
        match reader.read_event() {
            Ok(Event::Start(_) | Event::Empty(_)) => elements += 1,
            Ok(Event::Eof) => return elements < 2,
            Ok(Event::Text(text)) if !text.trim_ascii().is_empty() => return false,
            Ok(_) => {}
            Err(_) => return false,
        }
    }
}

fn is_integer(text: &[u8]) -> bool {
    let digits = text.strip_prefix(b"-").unwrap_or(text);
    !digits.is_empty() && digits.iter().all(u8::is_ascii_digit)
}

fn malformed(message: &str) -> StoreError {
    StoreError::BodyRejected { code: "MalformedXML", message: message.to_owned() }
}

fn unknown(schema: &Schema, name: &str) -> StoreError {
    let message = match schema.root {
        "VersioningConfiguration" if name.starts_with("Exclude") => {
            "excluding prefixes or folders from versioning is not implemented; add a lifecycle \
             rule that expires their noncurrent versions"
                .to_owned()
        }
        "WebsiteConfiguration" if name == "RoutingRule" => {
            "routing rules are not implemented; set x-amz-website-redirect-location on objects"
                .to_owned()
        }
        "ServerSideEncryptionConfiguration" if name == BLOCKS_NOTHING.0 => {
            "blocking a type of encryption is not implemented; use NONE, and deny SSE-C in the \
             bucket policy"
                .to_owned()
        }
        root => format!("element {name:?} of {root} is not implemented"),
    };
    StoreError::BodyRejected { code: "NotImplemented", message }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: a document that sets nothing is distinguished from one that sets something. Method:
    /// files as MinIO writes them, and malformed files.
    #[test]
    fn a_root_alone_says_nothing() {
        let rows = [
            (
                "<?xml version=\"1.0\"?>\n<NotificationConfiguration xmlns=\"x\"> </NotificationConfiguration>\n",
                true,
            ),
            ("<NotificationConfiguration/>", true),
            ("", true),
            ("<Lifecycle><Rule/></Lifecycle>", false),
            ("<Status>Enabled</Status>", false),
            ("no XML", false),
        ];
        for (xml, expected) in rows {
            assert_eq!(is_empty(xml.as_bytes()), expected, "{xml}");
        }
    }

    /// Harmless elements are cut out, and all other bytes stay.
    #[test]
    fn harmless_elements_are_removed() {
        let with =
            |extra| format!("<CompleteMultipartUpload>\n<Part>{extra}<ETag>a</ETag>{extra}</Part>");
        for mark in ["", "\u{feff}"] {
            let xml = mark.to_owned() + &with("<Size>1</Size><A/><B><C>&amp;</C></B>");
            assert_eq!(check(xml.as_bytes()).expect("harmless"), Some(with("").into_bytes()));
        }
        assert_eq!(check(with("").as_bytes()).expect("known"), None);
    }

    #[test]
    fn blocked_encryption_types_are_accepted_if_they_block_nothing() {
        let rule = |inner: &str| format!("<ServerSideEncryptionConfiguration><Rule>{inner}</Rule>");
        let blocking = |types: &[&str]| {
            let types = types.iter().map(|it| ["\n<EncryptionType>", it, "</EncryptionType>"]);
            let types: String = types.flatten().collect();
            let xml = rule(&format!("<BlockedEncryptionTypes>{types}</BlockedEncryptionTypes>"));
            check(xml.as_bytes())
        };
        for types in [&["NONE"][..], &[]] {
            assert_eq!(blocking(types).expect("nothing is blocked"), Some(rule("").into_bytes()));
        }
        assert!(blocking(&["SSE-C"]).is_err() && blocking(&["NONE", "SSE-C"]).is_err());
    }

    /// Goal: exactly the elements that must not be ignored are refused. Method: a table.
    #[test]
    fn elements_that_are_passed_over() {
        let rows = [
            ("<Delete xmlns=\"x\"><Object><Key>k</Key></Object><Quiet>true</Quiet></Delete>", true),
            ("<s3:Delete><s3:Object><s3:Key>k</s3:Key></s3:Object></s3:Delete>", true),
            ("<Delete><Object><Key>k</Key><Undo/></Object></Delete>", false),
            ("<?xml version=\"1.0\"?>\n<CreateBucketConfiguration><Zone/>", false),
            ("<CompleteMultipartUpload><Part><ChecksumSHA512>a</ChecksumSHA512></Part>", false),
            (
                "<CompleteMultipartUpload><Part><ETag>a</ETag></Part></CompleteMultipartUpload>",
                true,
            ),
            ("<Delete><Object><Key>log<![CDATA[/a]]></Key></Object></Delete>", false),
            ("<Delete><Object><Key>a&amp;b</Key>\n</Object>\n</Delete>\n", true),
            ("<Delete><Object><Key>a</Key>b</Object></Delete>", false),
            ("<Delete><Object><Key/>b</Object></Delete>", false),
            ("<Delete><Object>&amp;</Object></Delete>", false),
            ("<CompleteMultipartUpload><Part><PartNumber>1</PartNumber></Part>", true),
            ("<CompleteMultipartUpload><Part><PartNumber>1x</PartNumber></Part>", false),
            ("<Tagging><TagSet/></Tagging>", true),
            ("<Tagging><TagSet><Tag><Key>k</Key><Hidden/></Tag></TagSet></Tagging>", false),
            ("<Tagging><TagSet><Tag><Key>a<Hidden/>b</Key></Tag></TagSet></Tagging>", false),
            ("<Tagging><TagSet><Tag><Key>k</Key><value/></Tag></TagSet></Tagging>", false),
            ("<Tagging><TagSet><Label><Key>k</Key></Label></TagSet></Tagging>", false),
            ("<Tagging><Note><OnlyIfNew/></Note></Tagging>", false),
            ("<Tagging><Note>", false),
            ("<Tagging><TagSet><Tags>a=b</Tags></TagSet></Tagging>", false),
            ("<NotificationConfiguration><Hook>a</Hook></NotificationConfiguration>", false),
            ("<CreateBucketConfiguration><Note/></CreateBucketConfiguration>", true),
            ("<Delete><DryRun>true</DryRun></Delete>", false),
            ("<Delete><Simulate/><Object><Key>k</Key></Object></Delete>", false),
            ("<LifecycleConfiguration><Rule><Filter><Colour/></Filter></Rule>", false),
            ("<NotificationConfiguration><EventBridgeConfiguration/>", false),
            ("<Retention><Note/></Retention>", false),
            (
                "<CORSConfiguration><CORSRule><AllowCredentials/></CORSRule></CORSConfiguration>",
                false,
            ),
            ("<Unknown><TagSet/></Unknown>", true),
            ("no XML <", true),
            ("", true),
        ];
        for (xml, passes) in rows {
            assert_eq!(check(xml.as_bytes()).is_ok(), passes, "{xml}");
        }
    }
}
