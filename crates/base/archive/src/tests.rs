use crate::{
    ArchiveError, Limits, Meta,
    deflate::is_compressible,
    gzip::{BLOCK_BYTES, GzipWriter},
    read, read_meta, tar, write,
};
use flate2::{Compression, read::GzDecoder, write::GzEncoder};
use proptest::prelude::*;
use std::io::{Read, Write};

fn archive(state: &[u8]) -> (Meta, Vec<u8>) {
    let meta = Meta::new(7, 3, state.len() as u64, 1_700_000_000_000);
    let bytes = write(Vec::new(), &meta, 1_700_000_000, state).unwrap();
    (meta, bytes)
}

fn back(bytes: &[u8]) -> Result<(Meta, Vec<u8>), ArchiveError> {
    let mut state = Vec::new();
    read(bytes, Limits { state_bytes_max: 1 << 20 }, &mut state).map(|meta| (meta, state))
}

fn packed(files: &[(&str, &[u8])]) -> Vec<u8> {
    let mut tar = tar::TarWriter::new(GzEncoder::new(Vec::new(), Compression::fast()), 0);
    for (name, bytes) in files {
        tar.file(name, bytes).unwrap();
    }
    tar.finish().unwrap().finish().unwrap()
}

proptest! {
    #[test]
    fn comes_back_as_it_went(state in proptest::collection::vec(any::<u8>(), 0..4000)) {
        let (meta, bytes) = archive(&state);
        prop_assert_eq!(back(&bytes).unwrap(), (meta.clone(), state));
        prop_assert_eq!(read_meta(bytes.as_slice()).unwrap(), meta);
    }

    #[test]
    fn any_cut_is_refused_and_any_flipped_bit_that_matters(cut in 0usize..400, bit in 0u8..8) {
        let state = b"some state that is a little longer than a few bytes";
        let (meta, bytes) = archive(state);
        let at = cut % bytes.len();
        prop_assert!(back(&bytes[..at]).is_err());
        let mut flipped = bytes.clone();
        flipped[at] ^= 1 << bit;
        // A flipped bit in the gzip timestamp or in block padding goes undetected, but must not change the content.
        if let Ok(same) = back(&flipped) {
            prop_assert_eq!(same, (meta, state.to_vec()), "byte {}", at);
        }
    }

    #[test]
    fn noise_never_panics(noise in proptest::collection::vec(any::<u8>(), 0..2000)) {
        prop_assert!(back(&noise).is_err());
        let mut gz = GzEncoder::new(Vec::new(), Compression::fast());
        gz.write_all(&noise).unwrap();
        prop_assert!(back(&gz.finish().unwrap()).is_err());
    }
}

#[test]
fn each_fault_has_its_words() {
    let (_, whole) = archive(b"state");
    let meta: &[u8] = br#"{"Version":1,"ID":"1-1-1","Index":1,"Term":1,"Size":2}"#;
    let says = |bytes: &[u8]| back(bytes).unwrap_err().to_string();
    assert_eq!(says(b"nope"), "failed to decompress snapshot: gzip: invalid header");
    assert_eq!(says(b"\x1f\x8b not deflate"), says(b"nope"));
    assert!(says(b"").contains("truncated"), "{}", says(b""));
    assert!(says(&whole[..whole.len() - 4]).contains("truncated"));
    assert_eq!(says(&packed(&[("state.bin", b"xx")])), "the archive has no meta.json");
    assert_eq!(says(&packed(&[("meta.json", meta)])), "the archive has no state.bin");
    assert_eq!(says(&packed(&[("meta.json", meta), ("state.bin", b"xx")])), "the archive has no SHA256SUMS");
    assert_eq!(says(&packed(&[("../x", b"")])), "unexpected file \"../x\" in snapshot");
    assert!(says(&packed(&[("meta.json", meta), ("meta.json", meta)])).contains("meta.json twice"));
    let wrong = b"00  meta.json\n00  state.bin\n";
    let files: [(&str, &[u8]); 3] = [("meta.json", meta), ("state.bin", b"xx"), ("SHA256SUMS", wrong)];
    assert!(says(&packed(&files)).contains("hash check failed for \"meta.json\""));
    let big = vec![0; (1 << 20) + 1];
    assert!(says(&archive(&big).1).contains("state.bin in the archive is too large"));
    let short = write(Vec::new(), &Meta::new(1, 1, 9, 0), 0, b"x".as_slice()).unwrap_err();
    assert_eq!(short.to_string(), "the state has 1 bytes, expected 9");
    let long = write(Vec::new(), &Meta::new(1, 1, 1, 0), 0, b"xyz".as_slice()).unwrap_err();
    assert_eq!(long.to_string(), "the state has 3 bytes, expected 1");
    let old = br#"{"Version":2}"#;
    assert!(
        read_meta(packed(&[("meta.json", old)]).as_slice()).unwrap_err().to_string().contains("version 2")
    );
}

#[test]
fn a_bomb_is_stopped_at_its_announced_size() {
    // A decompression bomb: 4 MiB of zeros compress to a few kilobytes.
    let (_, bytes) = archive(&vec![0; 4 << 20]);
    assert!(bytes.len() < 64 << 10);
    assert!(matches!(back(&bytes), Err(ArchiveError::TooLarge { name: "state.bin", .. })));
}

#[test]
fn sizes_above_eight_gibibytes_are_written_the_gnu_way() {
    let size = (8 << 30) + 5;
    let mut tar = tar::TarWriter::new(Vec::new(), 0);
    tar.begin("big", size).unwrap();
    let out = tar.into_output();
    let mut reader = tar::TarReader::new(out.as_slice());
    assert_eq!(reader.next_file().unwrap().unwrap(), tar::Entry { name: "big".into(), size });
}

#[test]
fn long_name_and_pax_records_are_rejected_unread() {
    for kind in *b"LKxgS" {
        let mut header = ::tar::Header::new_gnu();
        header.set_entry_type(::tar::EntryType::new(kind));
        header.set_size(1 << 40);
        header.set_cksum();
        let error = tar::TarReader::new(&header.as_bytes()[..]).next_file().unwrap_err();
        assert_eq!(error.to_string(), "the archive is damaged: \"\" is not a plain file");
    }
}

fn noise(len: usize) -> Vec<u8> {
    let next = |x: &u64| Some(x.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1));
    std::iter::successors(Some(1), next).map(|x| (x >> 56) as u8).take(len).collect()
}

/// One block of each kind of data, and whether it is worth compressing.
fn blocks() -> Vec<(&'static str, bool, Vec<u8>)> {
    let random = noise(BLOCK_BYTES);
    let keyed = |prefix: &str| random.chunks(1024).flat_map(|v| [prefix.as_bytes(), v].concat()).collect();
    let object = |n: &[u8]| format!(r#"{{"service":"web-{}","port":{}}},"#, n[0], n[1]).into_bytes();
    let mut blocks = vec![
        ("random", false, random.clone()),
        ("random values, short keys", false, keyed("secrets/production/")),
        ("random values, long keys", true, keyed(&"directory/".repeat(30))),
        ("a repeated random value", true, random[..10_000].repeat(27)),
        ("hex", true, random.iter().map(|b| b"0123456789abcdef"[usize::from(b & 15)]).collect()),
        ("json", true, random[..20_000].chunks(2).flat_map(object).collect()),
    ];
    blocks.iter_mut().for_each(|(_, _, data)| data.truncate(BLOCK_BYTES));
    blocks
}

fn gzip(data: &[u8], threads: usize) -> Vec<u8> {
    let mut writer = GzipWriter::new(Vec::new(), threads.try_into().unwrap()).unwrap();
    data.chunks(100_003).for_each(|piece| writer.write_all(piece).unwrap());
    writer.finish().unwrap()
}

/// Decompresses as earlier releases do: with flate2, reading only the first gzip member.
fn gunzip(bytes: &[u8]) -> Vec<u8> {
    let mut data = Vec::new();
    GzDecoder::new(bytes).read_to_end(&mut data).unwrap();
    data
}

#[test]
fn only_incompressible_data_is_stored_and_each_kind_stays_near_the_size_of_plain_gzip() {
    for (kind, compressible, data) in blocks() {
        assert_eq!(is_compressible(&data), compressible, "{kind}");
        let mut plain = GzEncoder::new(Vec::new(), Compression::fast());
        plain.write_all(&data).unwrap();
        let (ours, plain) = (gzip(&data, 1).len(), plain.finish().unwrap().len());
        assert!(ours <= plain + data.len() / 50, "{kind}: {ours} bytes, plain gzip has {plain}");
    }
}

#[test]
fn blocks_form_one_gzip_member_that_does_not_depend_on_the_threads() {
    let data = blocks().into_iter().map(|(_, _, data)| data).collect::<Vec<_>>().concat().repeat(2);
    let serial = gzip(&data[7..], 1);
    assert!(gunzip(&serial) == data[7..]);
    assert!(gzip(&data[7..], 2) == serial && gzip(&data[7..], 3) == serial);
    for len in [0, 1, 16 << 10, BLOCK_BYTES - 1, BLOCK_BYTES, BLOCK_BYTES + 1] {
        assert!(gunzip(&gzip(&data[..len], 1)) == data[..len], "{len} bytes");
    }
}

#[test]
fn damage_in_a_stored_block_or_the_trailer_is_refused() {
    let state = noise(2 * BLOCK_BYTES);
    let (_, bytes) = archive(&state);
    assert!(back(&bytes).unwrap().1 == state);
    for at in [BLOCK_BYTES / 2, bytes.len() - 5, bytes.len() - 1] {
        assert!(matches!(back(&bytes[..at]), Err(ArchiveError::Truncated(_))), "cut at {at}");
        let mut flipped = bytes.clone();
        flipped[at] ^= 1;
        assert!(matches!(back(&flipped), Err(ArchiveError::Damaged(_))), "flip at {at}");
    }
}

#[test]
fn an_archive_recompressed_with_a_file_name_is_read_from_single_bytes() {
    struct Slow<'a>(&'a [u8]);
    impl Read for Slow<'_> {
        fn read(&mut self, out: &mut [u8]) -> std::io::Result<usize> {
            self.0.by_ref().take(1).read(out)
        }
    }
    let (meta, bytes) = archive(b"state");
    let mut named = flate2::GzBuilder::new().filename("backup.tar").write(Vec::new(), Compression::best());
    named.write_all(&gunzip(&bytes)).unwrap();
    let mut state = Vec::new();
    assert_eq!(read(Slow(&named.finish().unwrap()), Limits::default(), &mut state).unwrap(), meta);
    assert_eq!(state, b"state");
}

#[test]
fn an_archive_recompressed_in_several_members_is_read_and_verified_to_its_end() {
    let (meta, bytes) = archive(b"state");
    let tar = gunzip(&bytes);
    let pieces =
        tar.chunks(700).flat_map(|piece| [gzip(piece, 1), gzip(&[], 1)]).collect::<Vec<_>>().concat();
    for padding in [0, 512] {
        assert_eq!(
            back(&[pieces.clone(), vec![0; padding]].concat()).unwrap(),
            (meta.clone(), b"state".to_vec())
        );
    }
    for cut in [gzip(&tar[..700], 1).len(), pieces.len() - 1] {
        assert!(matches!(back(&pieces[..cut]), Err(ArchiveError::Truncated(_))), "cut at {cut}");
    }
}
