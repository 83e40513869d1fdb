//! The compression of layers when they are sent or written.

use std::io::{self, BufWriter, Write};

use hoist_oci::{Compression, Descriptor, LayerCompressionOptions};
use hoist_registry::{DigestPin, Error};

use super::export::WRITE_BUFFER_BYTES;
use super::{ImageStore, blocking};
use crate::pipeline::decompress;

/// Compresses what `fill` writes; returns the writer once everything has been passed to it.
pub(super) fn compress<W: Write>(
    compression: Compression,
    level: Option<i32>,
    out: W,
    fill: impl FnOnce(&mut dyn Write) -> Result<(), Error>,
) -> Result<W, Error> {
    let fail = |e: io::Error| Error::io("compress", "a layer", e);
    let mut out = BufWriter::with_capacity(WRITE_BUFFER_BYTES, out);
    let mut out = match compression {
        Compression::Uncompressed => {
            fill(&mut out)?;
            out
        }
        Compression::Gzip => {
            let level = level.and_then(|level| u32::try_from(level).ok()).filter(|level| *level <= 9);
            let level = level.map_or_else(flate2::Compression::default, flate2::Compression::new);
            let mut encoder = flate2::write::GzEncoder::new(out, level);
            fill(&mut encoder)?;
            encoder.finish().map_err(fail)?
        }
        Compression::Zstd => {
            let mut encoder = zstd::stream::write::Encoder::new(out, level.unwrap_or(0)).map_err(fail)?;
            fill(&mut encoder)?;
            encoder.finish().map_err(fail)?
        }
    };
    out.flush().map_err(fail)?;
    out.into_inner().map_err(|e| fail(e.into_error()))
}

impl ImageStore {
    /// Returns the layer's blob in the form to send. Only the pin keeps a blob that was created just for this.
    pub(super) async fn blob_for_sending(
        &self,
        layer: &Descriptor,
        form: LayerCompressionOptions,
    ) -> Result<(Descriptor, Option<DigestPin>), Error> {
        match (form.compression, form.level) {
            (None, _) | (Some(Compression::Gzip), None) if !form.force => self.compressed(layer).await,
            _ => self.convert_layer(layer, form).await,
        }
    }

    /// Returns the layer's blob in the requested form, if one is requested.
    pub(super) async fn convert_layer(
        &self,
        layer: &Descriptor,
        form: LayerCompressionOptions,
    ) -> Result<(Descriptor, Option<DigestPin>), Error> {
        let as_it_is = || Ok((layer.clone(), None));
        let (Some(wanted), Some(is)) = (form.compression, Compression::of(&layer.media_type)) else {
            return as_it_is();
        };
        if is == wanted || (is != Compression::Uncompressed && !form.force) {
            return as_it_is();
        }
        let source = self.inner.blobs.open_blob(&layer.digest)?;
        let (writer, pins) = (self.inner.blobs.writer()?, self.inner.pins.clone());
        let (digest, size, pin) = blocking(move || {
            let fail = |e| Error::io("compress", "a layer", e);
            let mut plain = decompress(io::BufReader::with_capacity(WRITE_BUFFER_BYTES, source)).map_err(fail)?;
            let fill = |out: &mut dyn Write| io::copy(&mut plain, out).map(drop).map_err(fail);
            compress(wanted, form.level, writer, fill)?.finish_pinned(&pins)
        })
        .await?;
        let docker = layer.media_type.starts_with("application/vnd.docker.");
        let new = Descriptor::new(wanted.media_type(), digest, size);
        Ok((super::portable::of_family(new, !docker), Some(pin)))
    }
}
