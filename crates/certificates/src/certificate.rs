//! A lenient X.509 parser (RFC 5280, section 4.1). Validation is left to webpki, which cannot parse version 1
//! certificates.

use der::asn1::{AnyRef, BitStringRef, BmpString, GeneralizedTime, ObjectIdentifier, UtcTime};
use der::{Error, Reader, Result, SliceReader, Tag, TagMode, TagNumber, Tagged as _};

const COMMON_NAME: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.5.4.3");
const SUBJECT_ALTERNATIVE_NAME: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.5.29.17");

const EXTENSIONS: Tag = Tag::ContextSpecific {
    constructed: true,
    number: TagNumber(3),
};

/// A parsed certificate. The slices are whole DER elements: tag, length and content.
#[derive(Debug)]
pub(crate) struct Certificate<'c> {
    /// The signed part of the certificate (`tbsCertificate`).
    pub signed: &'c [u8],
    pub signature: &'c [u8],
    pub is_version_1: bool,
    pub issuer: &'c [u8],
    pub subject: &'c [u8],
    /// Start of the validity period, in seconds of Unix time.
    pub not_before: u64,
    pub not_after: u64,
    pub public_key: &'c [u8],
    pub has_alternative_names: bool,
}

impl<'c> Certificate<'c> {
    pub(crate) fn read(whole: &'c [u8]) -> Result<Self> {
        let mut reader = SliceReader::new(whole)?;
        let read = reader.sequence(|certificate| {
            let signed = certificate.tlv_bytes()?;
            let _algorithm = certificate.tlv_bytes()?;
            let signature = certificate.decode::<BitStringRef<'c>>()?.raw_bytes();
            SliceReader::new(signed)?.sequence(|fields| Self::read_signed(fields, signed, signature))
        })?;
        reader.finish()?;
        Ok(read)
    }

    fn read_signed(fields: &mut SliceReader<'c>, signed: &'c [u8], signature: &'c [u8]) -> Result<Self> {
        let version: Option<u8> = fields.context_specific(TagNumber(0), TagMode::Explicit)?;
        let _serial_number = fields.tlv_bytes()?;
        let _algorithm = fields.tlv_bytes()?;
        let issuer = fields.tlv_bytes()?;
        let (not_before, not_after) = fields.sequence(|ends| Ok::<_, Error>((time(ends)?, time(ends)?)))?;
        let subject = fields.tlv_bytes()?;
        let public_key = fields.tlv_bytes()?;
        let mut has_alternative_names = false;
        while !fields.is_finished() {
            let field = fields.tlv_bytes()?;
            // Skip the unique identifiers (fields `[1]` and `[2]`), which are not needed.
            if Tag::peek(&SliceReader::new(field)?)? == EXTENSIONS {
                has_alternative_names = extensions(field)?.contains(&SUBJECT_ALTERNATIVE_NAME);
            }
        }
        Ok(Self {
            signed,
            signature,
            is_version_1: version.is_none_or(|version| version == 0),
            issuer,
            subject,
            not_before,
            not_after,
            public_key,
            has_alternative_names,
        })
    }

    /// The first common name of the subject.
    pub(crate) fn common_name(&self) -> Option<String> {
        common_name(self.subject).ok().flatten()
    }
}

/// The object identifiers of the certificate's extensions.
fn extensions(field: &[u8]) -> Result<Vec<ObjectIdentifier>> {
    let inside = SliceReader::new(field)?.decode::<AnyRef<'_>>()?.value();
    SliceReader::new(inside)?.sequence(|all| {
        let mut found = Vec::new();
        while !all.is_finished() {
            let extension = all.tlv_bytes()?;
            found.push(first(extension)?);
        }
        Ok(found)
    })
}

/// The object identifier at the start of a DER sequence.
fn first(sequence: &[u8]) -> Result<ObjectIdentifier> {
    let inside = SliceReader::new(sequence)?.decode::<AnyRef<'_>>()?.value();
    SliceReader::new(inside)?.decode()
}

fn time<'c>(reader: &mut SliceReader<'c>) -> Result<u64> {
    let since_1970 = match Tag::peek(reader)? {
        Tag::UtcTime => reader.decode::<UtcTime>()?.to_unix_duration(),
        _ => reader.decode::<GeneralizedTime>()?.to_unix_duration(),
    };
    Ok(since_1970.as_secs())
}

fn common_name(name: &[u8]) -> Result<Option<String>> {
    SliceReader::new(name)?.sequence(|parts| {
        let mut found = None;
        while !parts.is_finished() {
            let mut part = SliceReader::new(parts.decode::<AnyRef<'_>>()?.value())?;
            while !part.is_finished() {
                part.sequence(|pair| {
                    let kind = pair.decode::<ObjectIdentifier>()?;
                    let value = pair.decode()?;
                    if kind == COMMON_NAME && found.is_none() {
                        found = Some(text(value)?);
                    }
                    Ok::<_, Error>(())
                })?;
            }
        }
        Ok(found)
    })
}

fn text(value: AnyRef<'_>) -> Result<String> {
    match value.tag() {
        Tag::BmpString => Ok(value.decode_as::<BmpString>()?.to_string()),
        _ => Ok(std::str::from_utf8(value.value())?.to_owned()),
    }
}
