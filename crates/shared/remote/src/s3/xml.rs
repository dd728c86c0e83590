//! XML responses as trees.

use quick_xml::{
    Reader,
    escape::{escape, unescape},
    events::Event,
};

use super::CallError;

/// S3's documents have at most six levels.
const DEPTH_MAX: usize = 32;

/// An element, without its namespace and attributes.
#[derive(Debug, Default)]
pub struct XmlElement {
    /// Its local name.
    pub name: String,
    /// Its own text, without that of its children.
    pub text: String,
    /// In the order of the document.
    pub children: Vec<Self>,
}

impl XmlElement {
    /// The root element of a document.
    pub fn parse(xml: &[u8]) -> Result<Self, CallError> {
        Self::read(&String::from_utf8_lossy(xml)).ok_or_else(|| {
            CallError::Invalid("the response is not S3's XML; check the server's URL".to_owned())
        })
    }

    fn read(xml: &str) -> Option<Self> {
        let mut reader = Reader::from_str(xml);
        reader.config_mut().expand_empty_elements = true;
        let mut open: Vec<Self> = Vec::new();
        loop {
            let text = match reader.read_event().ok()? {
                Event::Start(_) if open.len() == DEPTH_MAX => return None,
                Event::Start(start) => {
                    let name =
                        String::from_utf8_lossy(start.local_name().into_inner()).into_owned();
                    open.push(Self { name, ..Self::default() });
                    continue;
                }
                Event::End(_) => {
                    let closed = open.pop()?;
                    let Some(parent) = open.last_mut() else { return Some(closed) };
                    parent.children.push(closed);
                    continue;
                }
                Event::Text(text) => String::from_utf8_lossy(&text).into_owned(),
                Event::CData(text) => String::from_utf8_lossy(&text).into_owned(),
                Event::GeneralRef(name) => {
                    unescape(&format!("&{};", String::from_utf8_lossy(&name))).ok()?.into_owned()
                }
                Event::Eof => return None,
                _ => continue,
            };
            if let Some(element) = open.last_mut() {
                element.text.push_str(&text);
            }
        }
    }

    /// The first child of that name.
    pub fn child(&self, name: &str) -> Option<&Self> {
        self.children.iter().find(|child| child.name == name)
    }

    /// As [`Self::child`], but returns a mutable reference.
    pub fn child_mut(&mut self, name: &str) -> Option<&mut Self> {
        self.children.iter_mut().find(|child| child.name == name)
    }

    /// The text of a child; empty if there is none.
    pub fn text_of(&self, name: &str) -> &str {
        self.child(name).map_or("", |child| child.text.as_str())
    }

    /// The children of the child `list`.
    pub fn items(&self, list: &str) -> &[Self] {
        self.child(list).map_or(&[], |list| list.children.as_slice())
    }

    /// The element as XML text.
    pub fn to_xml(&self) -> String {
        let content: String = match self.children.as_slice() {
            [] => escape(&self.text).into_owned(),
            children => children.iter().map(Self::to_xml).collect(),
        };
        format!("<{0}>{content}</{0}>", self.name)
    }

    /// The element as text for comparisons. Children are sorted. Empty elements and MinIO's
    /// `ExpiryUpdatedAt` are left out, and so are flags that are `false`.
    pub fn canonical(&self) -> String {
        let mut children: Vec<String> = self.children.iter().map(Self::canonical).collect();
        children.sort_unstable();
        let content = match self.name.as_str() {
            "ExpiryUpdatedAt" => String::new(),
            _ if !children.is_empty() => children.concat(),
            "Date" => escape(self.text.replace(".000Z", "Z")).into_owned(),
            "Value" | "Prefix" => escape(&self.text).into_owned(),
            _ if self.text == "false" || self.text.trim().is_empty() => String::new(),
            _ => escape(&self.text).into_owned(),
        };
        if content.is_empty() { content } else { format!("<{}>{content}</>", self.name) }
    }
}

/// The root element, if it has this name. Any other document is an error, so that it is not
/// mistaken for an empty list.
pub fn expect_root(xml: &[u8], name: &str) -> Result<XmlElement, CallError> {
    let root = XmlElement::parse(xml)?;
    if root.name == name {
        return Ok(root);
    }
    let message =
        format!("the server sent {} instead of {name}; use the URL of its S3 API", root.name);
    Err(CallError::Invalid(message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_keeps_entities_and_spaces() {
        let xml = b"<?xml version=\"1.0\"?>\n<a xmlns=\"n\"><b> &#34;x&amp;y&#x41; </b><c/></a>";
        let root = XmlElement::parse(xml).unwrap();
        assert_eq!(root.text_of("b"), " \"x&yA ");
        assert!(root.child("c").is_some());
        for bad in ["", "<a>", "<a></b>", "<a>&nope;</a>", &"<a>".repeat(100_000)] {
            assert!(XmlElement::parse(bad.as_bytes()).is_err());
        }
    }

    #[test]
    fn settings_are_compared_by_meaning() {
        let form = |xml: &str| XmlElement::parse(xml.as_bytes()).unwrap().canonical();
        let rule = form("<R><ID>r</ID><Filter/><Days>3</Days></R>");
        assert_eq!(rule, form("<R>\n<Days>3</Days><Filter><Prefix/></Filter><ID>r</ID></R>"));
        assert_ne!(rule, form("<R><ID>r</ID><Days>4</Days></R>"));
        assert_ne!(
            rule,
            form("<R><ID>r</ID><Filter><Prefix>false</Prefix></Filter><Days>3</Days></R>")
        );
    }
}
