//! Allow lists for the XML elements of each operation (INV-GATE-3).
//!
//! S3 validates XML against its schema, but s3s silently ignores unknown elements. For example, it
//! would drop a part's `<ChecksumSHA512>`, which would then never be compared.

use holdfast_engine_api::StoreError;
use quick_xml::{Reader, events::Event};

/// The elements that may appear, at any depth, under one root element.
struct Schema {
    root: &'static [u8],
    elements: &'static [&'static [u8]],
}

const SCHEMAS: &[Schema] = &[
    // Only the empty configuration, which turns logging off, is accepted.
    Schema { root: b"BucketLoggingStatus", elements: &[] },
    Schema {
        root: b"NotificationConfiguration",
        elements: &[
            b"CloudFunction",
            b"CloudFunctionConfiguration",
            b"Event",
            b"Filter",
            b"FilterRule",
            b"Id",
            b"Name",
            b"Queue",
            b"QueueConfiguration",
            b"S3Key",
            b"Topic",
            b"TopicConfiguration",
            b"Value",
        ],
    },
    Schema { root: b"RequestPaymentConfiguration", elements: &[b"Payer"] },
    Schema {
        root: b"AccessControlPolicy",
        elements: &[
            b"AccessControlList",
            b"DisplayName",
            b"EmailAddress",
            b"Grant",
            b"Grantee",
            b"ID",
            b"Owner",
            b"Permission",
            b"URI",
        ],
    },
    Schema {
        root: b"CORSConfiguration",
        elements: &[
            b"AllowedHeader",
            b"AllowedMethod",
            b"AllowedOrigin",
            b"CORSRule",
            b"ExposeHeader",
            b"ID",
            b"MaxAgeSeconds",
        ],
    },
    Schema {
        root: b"LifecycleConfiguration",
        elements: &[
            b"AbortIncompleteMultipartUpload",
            b"And",
            b"Date",
            b"Days",
            b"DaysAfterInitiation",
            b"DelMarkerExpiration",
            b"Expiration",
            b"ExpiredObjectAllVersions",
            b"ExpiredObjectDeleteMarker",
            // MinIO's archives record here when the rules last changed.
            b"ExpiryUpdatedAt",
            b"Filter",
            b"ID",
            b"Key",
            b"NewerNoncurrentVersions",
            b"NoncurrentDays",
            b"NoncurrentVersionExpiration",
            b"ObjectSizeGreaterThan",
            b"ObjectSizeLessThan",
            b"Prefix",
            b"Rule",
            b"Status",
            b"StorageClass",
            b"Tag",
            b"Transition",
            b"Value",
        ],
    },
    Schema {
        root: b"ObjectLockConfiguration",
        elements: &[b"Days", b"DefaultRetention", b"Mode", b"ObjectLockEnabled", b"Rule", b"Years"],
    },
    Schema { root: b"Retention", elements: &[b"Mode", b"RetainUntilDate"] },
    Schema { root: b"LegalHold", elements: &[b"Status"] },
    Schema { root: b"OwnershipControls", elements: &[b"ObjectOwnership", b"Rule"] },
    Schema {
        root: b"PublicAccessBlockConfiguration",
        elements: &[
            b"BlockPublicAcls",
            b"BlockPublicPolicy",
            b"IgnorePublicAcls",
            b"RestrictPublicBuckets",
        ],
    },
    Schema {
        root: b"ServerSideEncryptionConfiguration",
        elements: &[
            b"ApplyServerSideEncryptionByDefault",
            b"BucketKeyEnabled",
            b"KMSMasterKeyID",
            b"Rule",
            b"SSEAlgorithm",
        ],
    },
    Schema { root: b"VersioningConfiguration", elements: &[b"MfaDelete", b"Status"] },
    Schema { root: b"Tagging", elements: &[b"Key", b"Tag", b"TagSet", b"Value"] },
    Schema {
        root: b"CreateBucketConfiguration",
        // The operation refuses `Bucket` and `Location`, which describe directory buckets.
        elements: &[
            b"Bucket",
            b"DataRedundancy",
            b"Key",
            b"Location",
            b"LocationConstraint",
            b"Name",
            b"Tag",
            b"Tags",
            b"Type",
            b"Value",
        ],
    },
    Schema {
        root: b"Delete",
        elements: &[
            b"ETag",
            b"Key",
            b"LastModifiedTime",
            b"Object",
            b"Quiet",
            b"Size",
            b"VersionId",
        ],
    },
    Schema {
        root: b"CompleteMultipartUpload",
        elements: &[
            b"ChecksumCRC32",
            b"ChecksumCRC32C",
            b"ChecksumCRC64NVME",
            b"ChecksumSHA1",
            b"ChecksumSHA256",
            b"ETag",
            b"Part",
            b"PartNumber",
        ],
    },
];

/// Elements that contain integers. s3s stops at the first character that is not a digit, so it
/// would read `1,000` days as one day.
const NUMBERS: &[&[u8]] = &[
    b"Days",
    b"DaysAfterInitiation",
    b"MaxAgeSeconds",
    b"NewerNoncurrentVersions",
    b"NoncurrentDays",
    b"ObjectSizeGreaterThan",
    b"ObjectSizeLessThan",
    b"PartNumber",
    b"Size",
    b"Years",
];

/// Elements that contain only other elements. s3s ignores text in them, so `<Filter>tmp/</Filter>`
/// would select every object.
const CONTAINER_ELEMENTS: &[&[u8]] = &[
    b"AbortIncompleteMultipartUpload",
    b"AccessControlList",
    b"And",
    b"Bucket",
    b"CORSRule",
    b"CloudFunctionConfiguration",
    b"DefaultRetention",
    b"DelMarkerExpiration",
    b"Expiration",
    b"Filter",
    b"FilterRule",
    b"Grant",
    b"Grantee",
    b"Location",
    b"NoncurrentVersionExpiration",
    b"Object",
    b"Owner",
    b"Part",
    b"QueueConfiguration",
    b"Rule",
    b"S3Key",
    b"Tag",
    b"TagSet",
    b"Tags",
    b"TopicConfiguration",
];

/// The content that is allowed at the current position.
#[derive(Clone, Copy, PartialEq, Eq)]
enum AllowedContent {
    Elements,
    Number,
    Text,
}

impl AllowedContent {
    fn of(element: &[u8]) -> Self {
        match element {
            element if NUMBERS.contains(&element) => Self::Number,
            element if CONTAINER_ELEMENTS.contains(&element) => Self::Elements,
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

/// Refuses elements and text that the operation of `xml` would ignore (INV-GATE-3). Malformed XML
/// and unknown roots pass, because s3s refuses them itself.
pub(crate) fn check(xml: &[u8]) -> Result<(), StoreError> {
    let mut reader = Reader::from_reader(xml);
    let mut known: Option<&Schema> = None;
    let mut inside = AllowedContent::Elements;
    loop {
        let (name, holds) = match reader.read_event() {
            Ok(Event::Start(element)) => {
                let name = element.local_name().into_inner().to_owned();
                let holds = known.map_or(AllowedContent::Elements, |_| AllowedContent::of(&name));
                (name, holds)
            }
            Ok(Event::Empty(element)) => {
                (element.local_name().into_inner().to_owned(), AllowedContent::Elements)
            }
            Ok(Event::Text(text)) if known.is_some() => {
                inside.check(&text)?;
                continue;
            }
            Ok(Event::GeneralRef(name)) if known.is_some() => {
                inside.check(&name)?;
                continue;
            }
            Ok(Event::CData(_)) if known.is_some() => {
                let message =
                    "CDATA is not supported; send plain text, escaped with &lt; and &amp;";
                return Err(malformed(message));
            }
            // The parser is back in the parent, which has a child element and so must have no text.
            Ok(Event::End(_)) => {
                inside = AllowedContent::Elements;
                continue;
            }
            Ok(Event::Eof) | Err(_) => return Ok(()),
            Ok(_) => continue,
        };
        inside = holds;
        match known {
            None => known = SCHEMAS.iter().find(|schema| schema.root == name),
            Some(schema) if !schema.elements.contains(&name.as_slice()) => {
                return Err(unknown(schema, &name));
            }
            Some(_) => {}
        }
        if known.is_none() {
            return Ok(());
        }
    }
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

fn unknown(schema: &Schema, name: &[u8]) -> StoreError {
    let (name, root) = (String::from_utf8_lossy(name), String::from_utf8_lossy(schema.root));
    let message = match schema.root {
        b"VersioningConfiguration" if name.starts_with("Exclude") => {
            "excluding prefixes or folders from versioning is not implemented; add a lifecycle \
             rule that expires their noncurrent versions"
                .to_owned()
        }
        _ => format!("element {name:?} of {root} is not implemented"),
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

    /// Goal: exactly the elements that would be ignored are refused. Method: a table.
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
