use klamm_security::Secret;
use klamm_security::tls::NodeTls;
use klamm_types::BrokerId;
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpListener;
use tokio_rustls::client::TlsStream;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::*;

async fn connected() -> (TlsStream<TcpStream>, Transport) {
    let tls = NodeTls::new(&Secret::new([b'a'; 32]), BrokerId(1)).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let socket = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let (client, server) = tokio::join!(
        TlsConnector::from(tls.client).connect(NodeTls::SERVER_NAME.try_into().unwrap(), socket),
        TlsAcceptor::from(tls.server).accept(listener.accept().await.unwrap().0),
    );
    let (socket, session) = server.unwrap().into_inner();
    (client.unwrap(), Transport::tls(socket, session))
}

/// Reads to the end, each time with the next of `rooms`. Returns the bytes, and the most of them in one read.
async fn read_all(transport: &Transport, rooms: &[usize]) -> io::Result<(Vec<u8>, usize)> {
    let (mut all, mut most) = (Vec::new(), 0);
    for room in rooms.iter().cycle() {
        transport.readable().await?;
        all.reserve(*room);
        match transport.try_read_buf(&mut (&mut all).limit(*room)) {
            Ok(0) => break,
            Ok(count) => most = most.max(count),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Err(error) => return Err(error),
        }
    }
    Ok((all, most))
}

#[tokio::test]
async fn bytes_arrive_in_order_whatever_the_sizes_of_records_and_reads() {
    let sent: Vec<u8> = (0..1_000_000_u32).map(|at| (at % 251) as u8).collect();
    let mixed = [1, RECORD_LEN, RECORD_LEN - 1, RECORD_LEN + 1, 4_096, 50_000, 1 << 20];
    for written in [700, RECORD_LEN + 1, sent.len()] {
        for rooms in [&mixed[..], &[RECORD_LEN], &[1 << 20]] {
            let (mut client, transport) = connected().await;
            let write = async {
                for piece in sent.chunks(written) {
                    client.write_all(piece).await.unwrap();
                }
                // The socket stays open, so only the session shows the end.
                client.get_mut().1.send_close_notify();
                client.flush().await.unwrap();
            };
            let ((), read) = tokio::join!(write, read_all(&transport, rooms));
            let (received, most) = read.unwrap();
            assert!(received == sent, "writes of {written}, reads of {rooms:?}");
            assert!(rooms != [1 << 20] || most > 2 * RECORD_LEN, "a read takes several records: {most}");
        }
    }
}

#[tokio::test]
async fn a_socket_that_ends_within_a_record_ends_the_input() {
    for room in [100, READ_LEN] {
        let (mut client, transport) = connected().await;
        client.write_all(b"whole").await.unwrap();
        client.flush().await.unwrap();
        let socket = client.get_mut().0;
        socket.write_all(&[0x17, 3, 3, 1, 0, 7]).await.unwrap();
        socket.shutdown().await.unwrap();
        assert_eq!(read_all(&transport, &[room]).await.unwrap().0, b"whole");
    }
}

#[tokio::test]
async fn a_forged_record_is_an_error() {
    for room in [100, READ_LEN] {
        let (mut client, transport) = connected().await;
        client.get_mut().0.write_all(&[&[0x17, 3, 3, 0, 32][..], &[7; 32]].concat()).await.unwrap();
        assert_eq!(read_all(&transport, &[room]).await.unwrap_err().kind(), io::ErrorKind::InvalidData);
    }
}
