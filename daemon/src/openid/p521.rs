//! Verifies ES512 signatures: ECDSA on the curve P-521 with SHA-512 (FIPS 186-5, section 6.4.2).
//!
//! ring does not have this curve. All inputs are public, so the code need not run in constant time.

use crypto_bigint::{U576, const_monty_params, modular::ConstMontyForm};
use ring::digest::{SHA512, digest};

/// Bytes of a coordinate, and of each half of a signature.
const NUMBER_BYTES: usize = 66;
const NUMBER_BITS: u32 = 521;

// The curve is y^2 = x^3 - 3x + B over the integers modulo PRIME (SEC 2, secp521r1).
const PRIME: &str = "00000000000001ffffffffffffffffffffffffffffffffffffffffffffffffffffffffff\
     ffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff";
const ORDER: &str = "00000000000001ffffffffffffffffffffffffffffffffffffffffffffffffffffffffff\
     fffffffa51868783bf2f966b7fcc0148f709a5d03bb5c9b8899c47aebb6fb71e91386409";
const B: &str = "0000000000000051953eb9618e1c9a1f929a21a0b68540eea2da725b99b315f3b8b48991\
     8ef109e156193951ec7e937b1652c0bd3bb1bf073573df883d2c34f1ef451fd46b503f00";
const GENERATOR_X: &str = "00000000000000c6858e06b70404e9cd9e3ecb662395b4429c648139053fb521f828af60\
     6b4d3dbaa14b5e77efe75928fe1dc127a2ffa8de3348b3c1856a429bf97e7e31c2e5bd66";
const GENERATOR_Y: &str = "000000000000011839296a789a3bc0045c8a5fb42c7d1bd998f54449579b446817afbd17\
     273e662c97ee72995ef42640c550b9013fad0761353c7086a272c24088be94769fd16650";

const_monty_params!(Prime, U576, PRIME);
const_monty_params!(Order, U576, ORDER);

type Coordinate = ConstMontyForm<Prime, { U576::LIMBS }>;
type Scalar = ConstMontyForm<Order, { U576::LIMBS }>;

const CURVE_B: Coordinate = Coordinate::new(&U576::from_be_hex(B));

const GENERATOR: CurvePoint = CurvePoint {
    x: Coordinate::new(&U576::from_be_hex(GENERATOR_X)),
    y: Coordinate::new(&U576::from_be_hex(GENERATOR_Y)),
    z: Coordinate::ONE,
};

const INFINITY: CurvePoint =
    CurvePoint { x: Coordinate::ZERO, y: Coordinate::ONE, z: Coordinate::ZERO };

/// A public key that is known to be on the curve.
pub(super) struct PublicKey(CurvePoint);

impl PublicKey {
    /// Reads big-endian coordinates. `None` unless they are a point of the curve.
    pub fn new(x: &[u8], y: &[u8]) -> Option<Self> {
        let coordinate = |bytes| {
            let number = number(bytes).filter(|number| *number < U576::from_be_hex(PRIME))?;
            Some(Coordinate::new(&number))
        };
        let x = coordinate(x)?;
        let y = coordinate(y)?;
        let is_on_curve = y * y == x * x * x - triple(x) + CURVE_B;
        is_on_curve.then_some(Self(CurvePoint { x, y, z: Coordinate::ONE }))
    }

    /// Whether `signature`, which is r followed by s, is this key's signature of `message`.
    pub fn verifies(&self, message: &[u8], signature: &[u8]) -> bool {
        self.check(message, signature).unwrap_or(false)
    }

    fn check(&self, message: &[u8], signature: &[u8]) -> Option<bool> {
        if signature.len() != 2 * NUMBER_BYTES {
            return None;
        }
        let scalar = |bytes| {
            let is_in_range = |it: &U576| *it != U576::ZERO && *it < U576::from_be_hex(ORDER);
            Some(Scalar::new(&number(bytes).filter(is_in_range)?))
        };
        let r = scalar(&signature[..NUMBER_BYTES])?;
        let s_inverse = scalar(&signature[NUMBER_BYTES..])?.invert_vartime().into_option()?;
        // The hash is shorter than the order, so all of its bits are used.
        let hash = Scalar::new(&number(digest(&SHA512, message).as_ref())?);
        let u1 = (hash * s_inverse).retrieve();
        let u2 = (r * s_inverse).retrieve();

        // u1 * GENERATOR + u2 * key, with one doubling for each bit of both.
        let both = GENERATOR.plus(&self.0);
        let mut sum = INFINITY;
        for bit in (0..NUMBER_BITS).rev() {
            sum = sum.plus(&sum);
            sum = match (u1.bit_vartime(bit), u2.bit_vartime(bit)) {
                (false, false) => sum,
                (true, false) => sum.plus(&GENERATOR),
                (false, true) => sum.plus(&self.0),
                (true, true) => sum.plus(&both),
            };
        }
        // The point at infinity has no inverse of z, and is refused here.
        let x = sum.x * sum.z.invert_vartime().into_option()?;
        Some(Scalar::new(&x.retrieve()) == r)
    }
}

/// A point in projective coordinates: (x / z, y / z).
#[derive(Clone, Copy)]
struct CurvePoint {
    x: Coordinate,
    y: Coordinate,
    z: Coordinate,
}

impl CurvePoint {
    /// The complete addition law of Renes, Costello and Batina for a = -3. It has no special cases:
    /// it also holds for equal points, opposite points and infinity.
    fn plus(&self, other: &Self) -> Self {
        let xx = self.x * other.x;
        let yy = self.y * other.y;
        let zz = self.z * other.z;
        let xy = (self.x + self.y) * (other.x + other.y) - xx - yy;
        let yz = (self.y + self.z) * (other.y + other.z) - yy - zz;
        let xz = (self.x + self.z) * (other.x + other.z) - xx - zz;
        let m = triple(CURVE_B * zz - xz);
        let k = triple(CURVE_B * xz - xx - triple(zz));
        let t = triple(xx - zz);
        Self {
            x: xy * (yy - m) - yz * k,
            y: t * k + (yy + m) * (yy - m),
            z: yz * (yy + m) + xy * t,
        }
    }
}

fn triple(value: Coordinate) -> Coordinate {
    value + value + value
}

/// A big-endian number. Some providers leave out the leading zeros of a coordinate.
fn number(bytes: &[u8]) -> Option<U576> {
    (bytes.len() <= NUMBER_BYTES).then(|| {
        let mut padded = [0; U576::BYTES];
        padded[U576::BYTES - bytes.len()..].copy_from_slice(bytes);
        U576::from_be_slice(&padded)
    })
}

#[cfg(test)]
mod tests {
    use base64::{Engine as _, prelude::BASE64_STANDARD};

    use super::*;

    // A key and its signatures of "first" and "second", made with `openssl dgst -sha512 -sign`.
    const KEY: &str = "\
        AOT9d4iDDj3G+syBzclmBA8uk16vgk0Sdx0nXl+ZAWNviSa1NXWSt1NSi37vSEBzh0gaKa8eV7TExCv8pm188iq0\
        AePx1e+zhP/0BsWVXVoCTXqKVOgifkykZMW9ap5x7aDKtDO3f68RilC9HMwknIfWL8OkdhfsJbq51pJXBvAwcN8V";
    const FIRST: &str = "\
        AFCS/oztB2FSSYqjZmjOzJTFET4LtI5MHstKwGbl72/ziVfIBaXFv4ZO/HsMxvZiMVsjswJztM+E4AEwrHKLx9QM\
        Aeq/7UBJHKDcinCElaT6dpqIAPD/aLSPxaChfOle/G0cOYWEWnJ9i++FzzJKCzkAQOGWrDF5zgGgIsTumd3djs4w";
    const SECOND: &str = "\
        AKSwwXK7zElMR7vILjQj33WjdLKsY1Y8wqHjP1GpBVS0QXAUUT9m+zXQNgENuW2z21fHNLccVhoKZIZ+QI8iS3XK\
        AW6rNmeBSwUzuAO80ji34nwGG/LLgvb1RTYNIpvNH4pLNhvKqGP8Pob2tXQoxwEGTGJaO6mQ2VBtKXXtY0EY1Ff2";

    fn bytes(text: &str) -> Vec<u8> {
        BASE64_STANDARD.decode(text).expect("Base64")
    }

    fn key() -> PublicKey {
        let point = bytes(KEY);
        PublicKey::new(&point[..NUMBER_BYTES], &point[NUMBER_BYTES..]).expect("on the curve")
    }

    #[test]
    fn signatures_of_openssl_verify_for_their_message_only() {
        assert!(key().verifies(b"first", &bytes(FIRST)));
        assert!(key().verifies(b"second", &bytes(SECOND)));
        assert!(!key().verifies(b"second", &bytes(FIRST)));
        assert!(!PublicKey(GENERATOR).verifies(b"first", &bytes(FIRST)));
    }

    /// Zero, the order and a good value plus the order are all congruent to values that a careless
    /// verifier accepts.
    #[test]
    fn signatures_outside_the_range_are_refused() {
        let good = bytes(FIRST);
        let (r, s) = good.split_at(NUMBER_BYTES);
        let order = U576::from_be_hex(ORDER);
        let encode = |it: U576| it.to_be_bytes().as_slice()[U576::BYTES - NUMBER_BYTES..].to_vec();
        let shifted = |half| encode(number(half).expect("a number").wrapping_add(&order));
        for signature in [
            vec![0; 2 * NUMBER_BYTES],
            [encode(order), encode(order)].concat(),
            [r.to_vec(), encode(U576::ZERO)].concat(),
            [shifted(r), s.to_vec()].concat(),
            [r.to_vec(), shifted(s)].concat(),
            good[1..].to_vec(),
            Vec::new(),
        ] {
            assert!(!key().verifies(b"first", &signature), "{signature:?}");
        }
    }

    #[test]
    fn keys_must_be_on_the_curve() {
        let point = bytes(KEY);
        let (x, y) = point.split_at(NUMBER_BYTES);
        assert!(PublicKey::new(&x[1..], y).is_some(), "x has a leading zero");
        assert!(PublicKey::new(y, x).is_none());
        assert!(PublicKey::new(&[], &[]).is_none());
        assert!(PublicKey::new(&point, y).is_none());
    }

    #[test]
    fn addition_handles_infinity_and_opposite_points() {
        let opposite = CurvePoint { y: Coordinate::ZERO - GENERATOR.y, ..GENERATOR };
        assert!(GENERATOR.plus(&opposite).z == Coordinate::ZERO);
        let same = GENERATOR.plus(&INFINITY);
        assert!(same.z != Coordinate::ZERO);
        assert!(same.x == GENERATOR.x * same.z && same.y == GENERATOR.y * same.z);
    }
}
