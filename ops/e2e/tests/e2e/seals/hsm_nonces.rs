//! The AES-GCM conventions of HSMs that cannot run here, modelled on their documentation.

#[path = "../../../../../node/keys/kms/src/pkcs11/nonce.rs"]
mod nonce;

type Module = fn(&mut [u8]) -> Result<Vec<u8>, &'static str>;

fn encrypt(module: Module) -> Result<Option<Vec<u8>>, &'static str> {
    nonce::encrypt(RANDOM, module, |error| *error == REFUSED)
}

#[test]
fn an_hsm_may_choose_the_nonce() {
    let standard: Module = |_| Ok(ENCRYPTED.into());
    let cloud_hsm: Module = |nonce| {
        if *nonce != [0; 12] {
            return Err(REFUSED);
        }
        nonce.fill(7);
        Ok(ENCRYPTED.into())
    };
    let luna: Module = |nonce| match nonce {
        [] => Ok([&ENCRYPTED[..], &[9; 16]].concat()),
        _ => Err(REFUSED),
    };
    for (module, nonce) in [(standard, &RANDOM[..]), (cloud_hsm, &[7; 12]), (luna, &[9; 16])] {
        let stored = encrypt(module).unwrap().unwrap();
        assert_eq!(stored, [nonce, &ENCRYPTED].concat());
        assert_eq!(nonce::split(&stored), Some((nonce, &ENCRYPTED[..])));
    }
}

#[test]
fn a_constant_nonce_is_never_stored() {
    let takes_zeroes_literally: Module =
        |nonce| if *nonce == RANDOM { Err(REFUSED) } else { Ok(ENCRYPTED.into()) };
    assert_eq!(encrypt(takes_zeroes_literally), Err(REFUSED));
    assert_eq!(encrypt(|_| Ok(vec![1; 5])), Ok(None));
    assert_eq!(encrypt(|_| Err("device removed")), Err("device removed"));
    assert_eq!(nonce::split(&ENCRYPTED), None);
}

const RANDOM: [u8; 12] = [5; 12];
const ENCRYPTED: [u8; 48] = [1; 48];
const REFUSED: &str = "CKR_MECHANISM_PARAM_INVALID";
