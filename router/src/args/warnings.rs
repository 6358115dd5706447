//! Finds options that are valid, but do not do what their user probably expects.

use servers::server::SetErrors;

use super::Options;

/// One line for the log about each such option.
pub(crate) fn of(options: &Options) -> Vec<String> {
    let usual = Options::default();
    let has_nodes = options.embedded.is_some();
    let has_tls = options.tls_port.is_some();
    let saves = options.spool.is_some() || options.coordinator.is_some();
    let is_hashed = options.config.is_none() && options.replicated.is_empty();
    let without_effect = [
        (
            options.ttl_jitter_permille != usual.ttl_jitter_permille && !has_nodes,
            "--ttl-jitter",
            "only the nodes of --embedded get it: give it to each cache-node",
        ),
        (
            options.embedded_memory != usual.embedded_memory && !has_nodes,
            "--embedded-memory",
            "the router has no --embedded nodes",
        ),
        (
            options.hash != usual.hash && !is_hashed,
            "--hash",
            "it applies only to --sharded and --embedded",
        ),
        (
            options.set_errors == SetErrors::NotStored && !saves,
            "--set-errors not-stored",
            "the router cannot save pending deletes: add --state DIR",
        ),
        (
            options.set_errors == SetErrors::Miss && !saves,
            "--set-errors miss",
            "the router cannot save pending deletes: add --state DIR",
        ),
        (
            options.spool_sync != usual.spool_sync,
            "--spool-sync off",
            "pending deletes are always synced before the reply",
        ),
        (
            options.tls_client_ca.is_some() && !has_tls,
            "--tls-client-ca",
            "no client uses TLS: add --tls-port PORT",
        ),
        (
            options.big_value_batch_size != usual.big_value_batch_size
                && options.big_value_split_threshold == 0,
            "--big-value-batch-size",
            "no value is split: add --big-value-split-threshold BYTES",
        ),
        (
            options.warm_rate.is_some() && options.warm_for.is_zero(),
            "--migration-rate",
            "--migration-timeout 0s migrates no items",
        ),
    ];
    let without_effect = without_effect.into_iter().filter(|(applies, ..)| *applies);
    let mut warnings = Vec::from_iter(
        without_effect.map(|(_, option, why)| format!("{option} has no effect, because {why}")),
    );
    if options.tls_client_ca.is_some() && has_tls && !options.is_port_off {
        warnings.push(
            "clients need no certificate on the plain port, in spite of --tls-client-ca: close it with -p off".to_owned(),
        );
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::{Options, of};

    #[test]
    fn an_option_without_effect_and_an_open_plain_port_get_a_warning() {
        for (line, warning) in [
            ("--sharded h:1", None),
            ("--sharded h:1 --ttl-jitter 0", Some("--ttl-jitter has no effect")),
            ("--embedded 1 --ttl-jitter 0", None),
            ("--sharded h:1 --spool-sync each", None),
            ("--sharded h:1 --spool-sync off", Some("always synced")),
            ("--replicated h:1 --hash ketama", Some("--hash has no effect")),
            ("--sharded h:1 --tls-client-ca c", Some("add --tls-port")),
            ("--sharded h:1 --tls-client-ca c --tls-port 1", Some("-p off")),
            (
                "--sharded h:1 --tls-client-ca c --tls-port 1 -p 0",
                Some("-p off"),
            ),
            ("--sharded h:1 --tls-client-ca c --tls-port 1 -p 9 -p OFF", None),
            (
                "--sharded h:1 --tls-client-ca c --tls-port 1 -p off -p 9",
                Some("-p off"),
            ),
        ] {
            let found = of(&Options::read(["router"].into_iter().chain(line.split(' '))).unwrap());
            assert_eq!(found.len(), usize::from(warning.is_some()), "{line}: {found:?}");
            assert!(
                warning.is_none_or(|words| found[0].contains(words)),
                "{line}: {found:?}"
            );
        }
    }
}
