//! Compatibility with a second implementation of the protocol, `member.py`.

mod python_member;
