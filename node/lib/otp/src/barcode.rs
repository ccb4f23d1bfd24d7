//! QR codes for enrolling a key with a camera.

use qrcodegen::{QrCode, QrCodeEcc};
use zeroize::Zeroizing;

/// The quiet zone that ISO 18004 requires, in modules.
const BORDER: usize = 4;

/// A base64 PNG of `text`, `pixels` wide or as wide as the code needs. `None` if the text is too long.
pub fn barcode(text: &str, pixels: usize) -> Option<Zeroizing<String>> {
    let code = QrCode::encode_text(text, QrCodeEcc::Medium).ok()?;
    let size = usize::try_from(code.size()).ok()?;
    let width = pixels.max(size + 2 * BORDER);
    let scale = width / (size + 2 * BORDER);
    let margin = (width - size * scale) / 2;
    let module = |at: usize| i32::try_from(at.checked_sub(margin)? / scale).ok();
    let is_dark = |x, y| module(x).zip(module(y)).is_some_and(|(x, y)| code.get_module(x, y));
    let mut rows = Zeroizing::new(vec![0xff; width.div_ceil(8) * width]);
    for (y, row) in rows.chunks_mut(width.div_ceil(8)).enumerate() {
        for x in (0..width).filter(|x| is_dark(*x, y)) {
            row[x / 8] &= !(0x80 >> (x % 8));
        }
    }
    let (mut image, width) = (Zeroizing::new(Vec::new()), u32::try_from(width).ok()?);
    let mut encoder = png::Encoder::new(&mut *image, width, width);
    encoder.set_depth(png::BitDepth::One);
    encoder.write_header().ok()?.write_image_data(&rows).ok()?;
    Some(Zeroizing::new(data_encoding::BASE64.encode(&image)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_image_shows_the_code() {
        let text = "otpauth://totp/x:y?secret=MZXW6YTBOI";
        let code = QrCode::encode_text(text, QrCodeEcc::Medium).unwrap();
        let width = (code.size() as usize + 2 * BORDER) * 3;
        let image = data_encoding::BASE64.decode(barcode(text, width).unwrap().as_bytes()).unwrap();
        let mut decoder = png::Decoder::new(std::io::Cursor::new(image));
        decoder.set_transformations(png::Transformations::EXPAND);
        let mut pixels = vec![0; width * width];
        decoder.read_info().unwrap().next_frame(&mut pixels).unwrap();
        for (at, pixel) in pixels.into_iter().enumerate() {
            let [x, y] = [at % width, at / width].map(|at| (at / 3) as i32 - BORDER as i32);
            assert_eq!(pixel == 0, code.get_module(x, y), "{x} {y}");
        }
    }
}
