//! Tests of the whole cache, most of them over the in-memory store and in virtual time.

mod catch_up;
mod checker;
mod corruption;
mod ends;
mod faulty;
mod fixture;
mod frames;
mod indexing;
mod measures;
mod model;
mod reads;
mod reloads;
mod replays;
mod threads;
mod unfilled;
mod watches;
