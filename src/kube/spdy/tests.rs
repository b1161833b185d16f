use proptest::prelude::*;

use super::*;

/// Returns a client's frame that opens a stream, with headers that are not compressed.
fn open(stream: u32, headers: &[(&str, &str)], is_first: bool) -> Vec<u8> {
    let length = |text: &str| u32::try_from(text.len()).unwrap().to_be_bytes();
    let mut block = u32::try_from(headers.len()).unwrap().to_be_bytes().to_vec();
    for text in headers.iter().flat_map(|(name, value)| [name, value]) {
        block.extend(length(text));
        block.extend(text.as_bytes());
    }
    let size = u16::try_from(block.len()).unwrap();
    let zlib = if is_first { &ZLIB_HEAD[..] } else { &[] };
    let stored = [&[0], &size.to_le_bytes()[..], &(!size).to_le_bytes()].concat();
    control_frame(
        OPEN,
        &[&stream.to_be_bytes(), &[0; 6], zlib, &stored, &block],
    )
}

/// Reads everything in pieces of this length; data that arrives in parts is put together.
fn events(bytes: &[u8], piece: usize) -> (Vec<Event>, Result<(), FrameError>) {
    let mut connection = Connection::default();
    let mut all: Vec<Event> = Vec::new();
    for piece in bytes.chunks(piece) {
        connection.feed(piece);
        loop {
            match connection.next_event() {
                Ok(None) => break,
                Err(malformed) => return (all, Err(malformed)),
                Ok(Some(Event::Data {
                    stream: next,
                    data: more,
                    is_last: ends,
                })) => match all.last_mut() {
                    Some(Event::Data {
                        stream,
                        data,
                        is_last,
                    }) if *stream == next && !*is_last => {
                        data.extend(more);
                        *is_last = ends;
                    }
                    _ => all.push(Event::Data {
                        stream: next,
                        data: more,
                        is_last: ends,
                    }),
                },
                Ok(Some(event)) => all.push(event),
            }
        }
    }
    (all, Ok(()))
}

#[test]
fn streams_are_opened_used_and_closed() {
    let bytes = [
        open(1, &[("streamtype", "error"), ("Port", "80")], true),
        data_frames(1, b"", true),
        open(3, &[], false),
        ping_frame(7),
        control_frame(9, &[&[0; 8]]),
        data_frames(3, &[5; 70_000], true),
        reset_frame(3, Reason::Cancelled),
        control_frame(GO_AWAY, &[&[0; 8]]),
    ]
    .concat();
    for piece in [1, 3, bytes.len()] {
        let (got, end) = events(&bytes, piece);
        assert_eq!((got.len(), end), (7, Ok(())));
        let Event::Opened(opened) = &got[0] else {
            panic!("{got:?}");
        };
        assert_eq!((opened.stream, opened.is_last), (1, false));
        assert_eq!(
            ["streamtype", "port", "x"].map(|name| opened.header(name)),
            ["error", "80", ""]
        );
        let end_of = |stream, data: &[u8]| Event::Data {
            stream,
            data: data.to_vec(),
            is_last: true,
        };
        assert_eq!(got[1], end_of(1, b""));
        assert_eq!(got[3], Event::Ping(7));
        assert_eq!(got[4], end_of(3, &[5; 70_000]));
        assert_eq!(got[5..], [Event::Reset(3), Event::GoAway]);
    }
}

#[test]
fn bytes_stay_buffered_until_more_arrive() {
    let frame = data_frames(1, b"ab", false);
    let mut connection = Connection::default();
    connection.feed(&[&frame[..], &ping_frame(1), &frame, &frame[..3]].concat());
    let length = connection.bytes.len();
    for _ in 0..3 {
        assert!(connection.next_event().unwrap().is_some());
    }
    assert_eq!(connection.next_event(), Ok(None));
    assert_eq!(connection.bytes.len(), length);
    connection.feed(&frame[3..]);
    assert_eq!(connection.bytes, frame);
    assert!(connection.next_event().unwrap().is_some());
}

#[test]
fn replies_have_headers_that_can_be_inflated() {
    let mut connection = Connection::default();
    let mut inflater = Inflater::default();
    for stream in [1, 3, 5] {
        let reply = connection.accept_stream(stream);
        assert_eq!(reply[..4], [0x80, 3, 0, 2]);
        assert_eq!(reply[7] as usize, reply.len() - HEAD_BYTES);
        assert_eq!(reply[8..12], stream.to_be_bytes());
        assert_eq!(inflater.inflate_block(&reply[12..]).unwrap(), [0; 4]);
    }
}

#[test]
fn protocol_violations_are_rejected() {
    let refused = |bytes: &[u8]| events(bytes, 5).1.unwrap_err().0;
    assert!(refused(b"\x80\x02\0\x01\0\0\0\0").contains("SPDY/3"));
    assert!(refused(b"\x80\x03\0\x01\0\xff\0\0").contains("too long"));
    assert!(refused(&control_frame(REPLY, &[&[0; 4]])).contains("unknown frame type"));
    assert!(refused(&control_frame(RESET, &[&[0; 3]])).contains("too short"));
    assert!(refused(&open(2, &[], true)).contains("reused stream id"));
    let twice = [open(3, &[], true), open(1, &[], false)].concat();
    assert!(refused(&twice).contains("reused stream id"));
    let mut cut = open(1, &[("a", "b")], true);
    // The value's length.
    let at = cut.len() - 2;
    cut[at] = 9;
    assert!(refused(&cut).contains("too short"));
}

proptest! {
    #[test]
    fn data_arrives_as_it_was_sent(
        sent in prop::collection::vec((0..3_u32, prop::collection::vec(any::<u8>(), 0..40)), 0..12),
        piece in 1..50_usize,
    ) {
        let frames = sent.iter().flat_map(|(stream, bytes)| data_frames(stream * 2 + 1, bytes, false));
        let (got, end) = events(&frames.collect::<Vec<u8>>(), piece);
        prop_assert_eq!(end, Ok(()));
        for number in 0..3 {
            let of_sent = sent.iter().filter(|(stream, _)| *stream == number);
            let of_sent: Vec<u8> = of_sent.flat_map(|(_, bytes)| bytes.clone()).collect();
            let of_got = got.iter().filter_map(|event| match event {
                Event::Data { stream, data, .. } if *stream == number * 2 + 1 => Some(data.clone()),
                _ => None,
            });
            prop_assert_eq!(of_got.flatten().collect::<Vec<u8>>(), of_sent);
        }
    }

    #[test]
    fn any_bytes_are_read_or_refused(bytes in prop::collection::vec(any::<u8>(), 0..128)) {
        let whole = events(&bytes, bytes.len().max(1));
        prop_assert_eq!(whole, events(&bytes, 1));
    }
}
