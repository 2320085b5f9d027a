#![doc = include_str!("../README.md")]

mod os;
