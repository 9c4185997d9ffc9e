//! Tests of the connections between servers, over real sockets on 127.0.0.1.

mod calls;
mod limits;
mod reconnect;
mod streams;
mod support;
