//! Classifies Postfix's parameters by whether they affect recipients. An unknown parameter is reported as a problem.

use std::collections::BTreeSet;

use super::Postfix;
use super::main_cf::{items, references};
use super::master_cf::{Override, overrides};
use super::report::Report;

/// The parameters that the import interprets.
const FOLLOWED: &str = "
    canonical_maps compatibility_level default_database_type mydestination mydomain myhostname myorigin
    parent_domain_matches_subdomains receive_override_options recipient_canonical_maps recipient_delimiter
    relay_domains relay_recipient_maps relay_transport smtpd_recipient_restrictions smtpd_reject_unlisted_recipient
    smtpd_relay_restrictions soft_bounce transport_maps unknown_relay_recipient_reject_code virtual_alias_domains
    virtual_alias_maps virtual_mailbox_domains virtual_mailbox_maps virtual_maps";

/// The parameters that a service in master.cf may override. There, `myhostname` is only the name in the greeting.
const FOLLOWED_IN_MASTER_CF: [&str; 5] = [
    "myhostname",
    "receive_override_options",
    "smtpd_recipient_restrictions",
    "smtpd_reject_unlisted_recipient",
    "smtpd_relay_restrictions",
];

/// Parameters that the import does not interpret, each with its only harmless value.
const HARMLESS_IF: [(&str, &str); 6] = [
    ("allow_untrusted_routing", "no"),
    ("lmtp_generic_maps", ""),
    ("resolve_null_domain", "no"),
    ("resolve_numeric_domain", "no"),
    ("smtp_generic_maps", ""),
    ("smtpd_command_filter", ""),
];

/// Parameters that cannot make Postfix accept more addresses of a relay domain: they are about other things, or only
/// reject mail. A `*` stands for any beginning or end.
const HARMLESS: &str = "
    *_checks *_concurrency *_cost *_delay *_directory *_discount *_expansion_filter *_feedback *_limit *_loan
    *_notice_recipient *_path *_reject_code *_service_name *_slots *_status_filter *_tempfail_action *_time *_timeout
    address_verify_* alias_* allow_mail_to_* anvil_* authorized_* berkeley_db_* bounce_* connection_cache_* debug*
    disable_* dnsblog_* dnssec_* empty_address_* enable_* fallback_* fast_flush_* hash_queue_* header_* inet_* ipc_*
    lmdb_* lmtp_* local_* mail_* mailbox_* maillog_* masquerade_domains masquerade_exceptions max_* message_* milter_*
    multi_instance_* mynetworks* postmulti_* postscreen_* process_* proxy_* qmgr_* qmqpd_* sender_* smtp_* smtputf8_*
    non_bdb_* requiretls_* socketmap_* strict_* syslog_* tls_* tlsproxy_* unverified_*

    smtpd_authorized_* smtpd_banner smtpd_client_* smtpd_data_restrictions smtpd_delay_* smtpd_discard_*
    smtpd_dns_reply_filter smtpd_end_of_data_restrictions smtpd_enforce_tls smtpd_etrn_restrictions smtpd_forbid*
    smtpd_helo_* smtpd_hide_client_session smtpd_history_flush_threshold smtpd_log_access_permit_actions smtpd_milter*
    smtpd_min_data_rate smtpd_noop_commands smtpd_null_access_lookup_key smtpd_peername_lookup
    smtpd_per_record_deadline smtpd_per_request_deadline smtpd_policy_service_* smtpd_proxy_* smtpd_reject_footer*
    smtpd_reject_unlisted_sender smtpd_relay_before_recipient_restrictions smtpd_restriction_classes smtpd_sasl_*
    smtpd_sender_* smtpd_tls_* smtpd_upstream_* smtpd_use_tls

    access_map_defer_code allow_min_user allow_percent_hack alternate_config_directories always_add_missing_headers
    always_bcc append_at_myorigin append_dot_mydomain backwards_bounce_logfile_compatibility best_mx_transport biff
    broken_sasl_auth_clients canonical_classes cleanup_replace_stray_cr_lf confirm_delay_cleared content_filter
    cyrus_sasl_config_path daemon_table_open_error_is_fatal default_filter_nexthop default_privs default_rbl_reply
    default_transport default_verp_delimiters defer_code defer_transports deliver_lock_attempts
    destination_concurrency_feedback_debug detect_8bit_encoding_header dns_ncache_ttl_fix_enable dont_remove
    double_bounce_sender expand_owner_alias export_environment fault_injection_code fork_attempts frozen_delivered_to
    helpful_warnings home_mailbox ignore_mx_lookup_error import_environment info_log_address_format
    internal_mail_filter_classes known_tcp_ports luser_relay maps_rbl_domains master_service_disable
    maximal_queue_lifetime non_smtpd_milters notify_classes owner_request_special permit_mx_backup_networks
    prepend_delivered_header propagate_unmatched_extensions queue_minfree rbl_reply_maps recipient_bcc_maps
    recipient_canonical_classes reject_code relay_clientcerts relayhost relocated_maps remote_header_rewrite_domain
    reset_owner_alias resolve_dequoted_address respectful_logging send_cyrus_sasl_authzid sendmail_fix_line_endings
    service_name setgid_group show_user_unknown_table_name stress sun_mailtool_compatibility swap_bangpath
    tcp_windowsize undisclosed_recipients_header verp_delimiter_filter virtual_gid_maps virtual_mailbox_base
    virtual_mailbox_lock virtual_minimum_uid virtual_transport virtual_uid_maps

    allow_srv_lookup_fallback default_cache_db_type force_mime_input_conversion full_name_encoding_charset
    ignore_srv_lookup_error non_empty_end_of_header_action relocated_prefix_enable smtpd_reject_filter_maps";

/// Parameters that are not imported, each with advice for the operator.
const NOT_IMPORTED: [(&str, &str); 6] = [
    ("relayhost", "the nodes deliver to the primaries themselves"),
    (
        "message_size_limit",
        "set limits.message_bytes_max in the file of each node",
    ),
    (
        "smtp_sasl_password_maps",
        "where a primary needs a login, add `login` and `secret_file`",
    ),
    (
        "smtp_tls_policy_maps",
        "add `tls` to the domains that need it",
    ),
    ("always_bcc", "the nodes send no copies"),
    ("recipient_bcc_maps", "the nodes send no copies"),
];

/// Reports the parameters in main.cf and master.cf that are neither interpreted nor known to be harmless.
pub(super) fn check(postfix: &Postfix<'_>, report: &mut Report) {
    let parameters = &postfix.parameters;
    // A user-defined parameter matters only through those that refer to it. `proxy_*` only lists tables (proxymap(8)).
    let values = parameters.written().iter();
    let values = values.filter(|(name, _)| !name.starts_with("proxy_"));
    let values = values.map(|(_, value)| value).chain([&postfix.master_cf]);
    let used: BTreeSet<&str> = values.flat_map(|value| references(value)).collect();
    let classes = items(&parameters.value("smtpd_restriction_classes"));
    for name in parameters.written().keys() {
        let is_custom =
            (used.contains(name.as_str()) || classes.contains(name)) && !is_conditional(name);
        if !is_custom && !is_followed(name) && !is_harmless(name, &parameters.value(name)) {
            report.problem(format!(
                "{name} is not followed. Check whether Postfix accepts or rewrites addresses because of it."
            ));
        }
    }
    for Override {
        service,
        name,
        value,
    } in overrides(&postfix.master_cf)
    {
        if !FOLLOWED_IN_MASTER_CF.contains(&name.as_str())
            && !is_harmless(&name, &parameters.expanded(&value))
        {
            report.problem(format!(
                "master.cf sets {name} for `{service}`, which is not followed. Run this command on a copy whose \
                 main.cf has that value instead."
            ));
        }
    }
}

pub(super) fn report_counterparts(postfix: &Postfix<'_>, report: &mut Report) {
    for (parameter, instead) in NOT_IMPORTED {
        if !postfix.parameters.own_value(parameter).is_empty() {
            report.note(format!("{parameter} is not taken over: {instead}."));
        }
    }
}

fn is_followed(name: &str) -> bool {
    FOLLOWED.split_whitespace().any(|it| it == name)
}

fn is_conditional(name: &str) -> bool {
    HARMLESS_IF.iter().any(|(it, _)| *it == name)
}

fn is_harmless(name: &str, value: &str) -> bool {
    if let Some((_, harmless)) = HARMLESS_IF.iter().find(|(it, _)| *it == name) {
        return harmless.eq_ignore_ascii_case(value);
    }
    if name == "masquerade_classes" {
        return !value.contains("envelope_recipient");
    }
    let matches = |pattern: &str| match (pattern.strip_prefix('*'), pattern.strip_suffix('*')) {
        (Some(end), _) => name.ends_with(end),
        (_, Some(begin)) => name.starts_with(begin),
        _ => name == pattern,
    };
    !is_followed(name) && HARMLESS.split_whitespace().any(matches)
}
