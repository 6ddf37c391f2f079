//! Checks that an idle connection to another datacentre keeps its TCP congestion window.

use super::finding::Finding;

const CHECK: &str = "tcpWindows";

/// Returns `None` if the system has no such setting.
pub fn windows() -> Option<Finding> {
    let setting = |name| std::fs::read_to_string(format!("/proc/sys/net/ipv4/{name}")).ok();
    Some(of_settings(setting("tcp_slow_start_after_idle")?.trim(), setting("tcp_congestion_control")?.trim()))
}

fn of_settings(slow_start: &str, algorithm: &str) -> Finding {
    let found = format!("net.ipv4.tcp_slow_start_after_idle is {slow_start}, and the congestion control is {algorithm}.");
    if slow_start == "0" || algorithm.starts_with("bbr") {
        let why = if slow_start == "0" { "" } else { " BBR ignores the setting." };
        return Finding::good(CHECK, format!("Idle connections keep their TCP windows: {found}{why}"));
    }
    Finding::note(
        CHECK,
        format!("Idle connections lose their TCP windows: {found}"),
        "After a short pause, 1 MiB needs several more round trips to another datacentre.",
        "Set it to 0 on all hosts, in /etc/sysctl.d/60-cairn.conf. On Kubernetes, allow it and set clusters.keepTcpWindows=true.",
    )
}

#[cfg(test)]
mod tests {
    use super::of_settings;

    #[test]
    fn only_the_defaults_of_linux_need_a_remedy() {
        for (slow_start, algorithm, needs_remedy) in [("1", "cubic", true), ("0", "cubic", false), ("1", "bbr", false)] {
            assert_eq!(!of_settings(slow_start, algorithm).remedy.is_empty(), needs_remedy, "{slow_start} {algorithm}");
        }
    }
}
