//! What callers may rely on, checked for every implementation that this system has.

use std::fs::File;
use std::io::{ErrorKind, IoSlice, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::os::fd::{AsFd as _, OwnedFd};
use std::time::Duration;

use rustix::io::Errno;
use rustix::process::{Resource, getpriority_process, getrlimit};

/// Both ends of a connection.
pub(crate) fn connected() -> (TcpStream, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    (TcpStream::connect(listener.local_addr().unwrap()).unwrap(), listener.accept().unwrap().0)
}

fn digits() -> File {
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(b"0123456789").unwrap();
    file
}

macro_rules! contract {
    ($system:ident) => {
        mod $system {
            use super::*;
            use crate::$system as system;

            #[test]
            fn files_and_directories_are_synced_and_a_failure_is_reported() {
                system::sync_data(&digits()).unwrap();
                let dir = tempfile::tempdir().unwrap();
                system::sync_all(&File::open(dir.path()).unwrap()).unwrap();
                let socket = File::from(OwnedFd::from(connected().0));
                system::sync_data(&socket).unwrap_err();
                system::sync_all(&socket).unwrap_err();
            }

            #[test]
            fn hints_change_neither_length_nor_content() {
                let file = digits();
                system::preallocate(&file, 5..1 << 20);
                system::evict(&file, 0, None);
                let mut buffer = [0; 20];
                assert_eq!(rustix::io::pread(&file, &mut buffer, 0), Ok(10));
                assert_eq!(&buffer[..10], b"0123456789");
            }

            #[test]
            fn a_cached_read_returns_the_bytes_or_is_unsupported_and_never_reports_the_end() {
                let file = digits();
                let mut buffer = [0; 20];
                let past_end = system::read_cached(&file, &mut buffer, 10).unwrap_err().kind();
                match system::read_cached(&file, &mut buffer, 7) {
                    Ok(count) => {
                        assert_eq!((&buffer[..count], past_end), (&b"789"[..], ErrorKind::WouldBlock))
                    }
                    Err(error) => assert_eq!([error.kind(), past_end], [ErrorKind::Unsupported; 2]),
                }
            }

            #[test]
            fn only_damage_is_corruption() {
                assert!(system::is_corruption(&Errno::IO.into()));
                assert!(system::is_corruption(&Errno::BADMSG.into()));
                assert!(!system::is_corruption(&Errno::NOMEM.into()));
                assert!(!system::is_corruption(&ErrorKind::UnexpectedEof.into()));
            }

            #[test]
            fn bytes_from_memory_and_from_a_file_arrive_in_order() {
                let (socket, mut peer) = connected();
                system::set_unacknowledged_timeout(socket.as_fd(), Duration::from_secs(60)).unwrap();
                let slices = [IoSlice::new(b"a"), IoSlice::new(b"bc")];
                assert_eq!(system::send_more(socket.as_fd(), &slices).unwrap(), 3);
                let sent = system::send_file(socket.as_fd(), &digits(), 2, 3).map_err(|error| error.kind());
                drop(socket);
                let mut received = String::new();
                peer.read_to_string(&mut received).unwrap();
                let expected = if system::can_send_file() {
                    (Ok(3), "abc234")
                } else {
                    (Err(ErrorKind::Unsupported), "abc")
                };
                assert_eq!((sent, received.as_str()), expected);
            }

            #[test]
            fn a_port_with_a_listener_is_in_use() {
                let listener = system::bind_unused(([127, 0, 0, 1], 0).into()).unwrap();
                let error = system::bind_unused(listener.local_addr().unwrap()).unwrap_err();
                assert_eq!(error.kind(), ErrorKind::AddrInUse);
            }

            #[test]
            fn the_uptime_advances() {
                let pause = Duration::from_millis(5);
                let before = system::uptime();
                std::thread::sleep(pause);
                assert!(system::uptime() >= before + pause);
            }

            #[test]
            fn other_threads_keep_their_priority() {
                let before = getpriority_process(None).unwrap();
                std::thread::spawn(system::lower_thread_priority).join().unwrap();
                assert_eq!(getpriority_process(None), Ok(before));
            }

            #[test]
            fn the_limit_on_open_files_is_raised_and_never_lowered() {
                let _alone = LIMIT.lock().unwrap();
                let before = getrlimit(Resource::Nofile);
                let raised = system::raise_open_files_limit();
                assert_eq!(raised, getrlimit(Resource::Nofile).current);
                let number = |limit: Option<u64>| limit.unwrap_or(u64::MAX);
                assert!(number(raised) >= number(before.current).max(number(before.maximum).min(10_240)));
            }

            #[test]
            fn open_files_are_counted() {
                let files: Vec<_> = (0..50).map(|_| digits()).collect();
                assert!(system::process_usage().open_files >= Some(files.len()));
            }
        }
    };
}

/// The limit belongs to the process, which the tests share.
static LIMIT: std::sync::Mutex<()> = std::sync::Mutex::new(());

#[cfg(target_os = "linux")]
contract!(linux);
contract!(portable);

#[test]
fn the_host_name_is_that_of_the_system() {
    let printed = std::process::Command::new("uname").arg("-n").output().unwrap().stdout;
    assert_eq!(crate::host_name().unwrap(), String::from_utf8(printed).unwrap().trim());
}
