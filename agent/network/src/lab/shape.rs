//! Shapes a machine's outgoing traffic: the rate with a token bucket, delay and loss with netem.

use std::{io, time::Duration};

use crate::netlink::{AttributeWriter, NetlinkBatch, Rtnl};

/// The restrictions of a machine's connection; by default there are none.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct TrafficShape {
    /// Added to the travel time of each packet.
    pub delay: Duration,
    /// How much the delay varies.
    pub jitter: Duration,
    /// The proportion of packets that are lost, from 0 to 1.
    pub loss: f64,
    /// Maximum number of bytes per second.
    pub rate: Option<u32>,
}

impl TrafficShape {
    pub(super) fn needs_netem(&self) -> bool {
        !self.delay.is_zero() || !self.jitter.is_zero() || self.loss > 0.0
    }
}

/// `TC_H_ROOT`
const TC_H_ROOT: u32 = u32::MAX;
const QDISC_HANDLE: u32 = 1 << 16;

fn request(
    batch: &mut NetlinkBatch,
    kind: u16,
    flags: i32,
    index: u32,
    parent: u32,
    more: impl FnOnce(&mut AttributeWriter<'_>),
) {
    batch.push(kind, flags, |out| {
        // struct tcmsg: family and padding, interface, handle, parent, info.
        out.extend_from_slice(&[0; 4]);
        out.extend_from_slice(&index.to_ne_bytes());
        let handle = if kind == libc::RTM_DELQDISC {
            0
        } else if parent == TC_H_ROOT {
            QDISC_HANDLE
        } else {
            QDISC_HANDLE * 2
        };
        out.extend_from_slice(&handle.to_ne_bytes());
        out.extend_from_slice(&parent.to_ne_bytes());
        out.extend_from_slice(&[0; 4]);
        more(&mut AttributeWriter(out));
    });
}

/// Replaces the link's previous restrictions.
pub(super) fn replace(rtnl: &mut Rtnl, index: u32, shape: TrafficShape) -> io::Result<()> {
    const TCA_KIND: u16 = 1;
    const TCA_OPTIONS: u16 = 2;
    let mut batch = NetlinkBatch::default();
    request(&mut batch, libc::RTM_DELQDISC, 0, index, TC_H_ROOT, |_| {});
    match rtnl.send(batch) {
        Ok(()) => {}
        // There were no restrictions.
        Err((_, refusal)) if matches!(refusal.errno as i32, libc::ENOENT | libc::EINVAL) => {}
        Err((_, refusal)) => return Err(refusal.into()),
    }
    let create = libc::NLM_F_CREATE | libc::NLM_F_EXCL;
    let mut batch = NetlinkBatch::default();
    let mut parent = TC_H_ROOT;
    if let Some(rate) = shape.rate {
        request(&mut batch, libc::RTM_NEWQDISC, create, index, parent, |a| {
            a.text(TCA_KIND, "tbf").nest(TCA_OPTIONS, |options| token_bucket(options, rate));
        });
        // The bucket's inner queue is its class 1.
        parent = QDISC_HANDLE | 1;
    }
    if shape.needs_netem() {
        request(&mut batch, libc::RTM_NEWQDISC, create, index, parent, |a| {
            a.text(TCA_KIND, "netem").nest(TCA_OPTIONS, |options| emulation(options, shape));
        });
    }
    if batch.is_empty() {
        return Ok(());
    }
    rtnl.send(batch).map_err(|(_, refusal)| refusal.into())
}

/// Writes `struct tc_tbf_qopt`, and the burst in bytes.
fn token_bucket(options: &mut AttributeWriter<'_>, rate: u32) {
    const TCA_TBF_PARMS: u16 = 1;
    const TCA_TBF_BURST: u16 = 6;
    const TC_LINKLAYER_ETHERNET: u8 = 1;
    let burst = (rate / 100).max(16 << 10);
    let mut parameters = Vec::with_capacity(36);
    // struct tc_ratespec: cell log, link layer, overhead, cell align, smallest packet, rate.
    parameters.extend_from_slice(&[0, TC_LINKLAYER_ETHERNET, 0, 0, 0, 0, 0, 0]);
    parameters.extend_from_slice(&rate.to_ne_bytes());
    parameters.extend_from_slice(&[0; 12]);
    // The maximum queue, equal to half a second of traffic.
    parameters.extend_from_slice(&(burst + rate / 2).to_ne_bytes());
    parameters.extend_from_slice(&[0; 8]);
    options.bytes(TCA_TBF_PARMS, &parameters).bytes(TCA_TBF_BURST, &burst.to_ne_bytes());
}

/// Writes `struct tc_netem_qopt`, and the times in nanoseconds.
fn emulation(options: &mut AttributeWriter<'_>, shape: TrafficShape) {
    const TCA_NETEM_LATENCY64: u16 = 10;
    const TCA_NETEM_JITTER64: u16 = 11;
    const NETEM_QUEUE_LIMIT: u32 = 10_000;
    let loss = (shape.loss.clamp(0.0, 1.0) * f64::from(u32::MAX)) as u32;
    for word in [0, NETEM_QUEUE_LIMIT, loss, 0, 0, 0] {
        options.0.extend_from_slice(&u32::to_ne_bytes(word));
    }
    let nanos = |time: Duration| i64::try_from(time.as_nanos()).unwrap_or(i64::MAX);
    options
        .bytes(TCA_NETEM_LATENCY64, &nanos(shape.delay).to_ne_bytes())
        .bytes(TCA_NETEM_JITTER64, &nanos(shape.jitter).to_ne_bytes());
}
