# shellcheck shell=bash disable=SC2034 # tests/run reads the variables
# Which cases belong to which tier; tests/README.md explains the tiers. A case that this file does not name runs in the gate,
# or, if it is marked `#[ignore]`, in the part `long`.

# ---- Quick: Rust and a C compiler

# The unit tests of the libraries and of the program, and these integration tests.
quick_targets=(quick deliveries forms generated group messages process)

# Their cases that need more, and so run in the gate. Each entry is a part of a case's name.
not_quick=(
    # An optimized build
    simulation::
    # FUSE
    filesystem::tests::durability::
    # A mount namespace
    filesystem::tests::volumes::
    a_disk_that_is_full_or_read_only_is_a_miss_and_recovers
    # Network namespaces
    hosts_reach_each_other_unless_they_are_cut_off
    clients_resolve_no_names
    the_number_of_another_network_is_skipped
    # openssl
    files_from_openssl_are_parsed
    unusable_files_are_reported_with_a_remedy
)

# ---- The other tiers, as filters of cargo-nextest: https://nexte.st/docs/filtersets

# any_of FORMAT NAME...: a filter for the cases that match one of the names.
any_of() {
    printf '(none()'
    # shellcheck disable=SC2059 # the caller gives the format
    printf " | $1" "${@:2}"
    printf ')'
}

# process_cases PREFIX...: the cases in tests/cases whose names begin so.
process_cases() { printf '(binary(=cases) & %s)' "$(any_of 'test(/^%s/)' "$@")"; }

quick_cases() {
    local targets
    targets="kind(lib) | binary(=roadstead) | $(any_of 'binary(=%s)' "${quick_targets[@]}")"
    printf '((%s) - %s)' "$targets" "$(any_of 'test(~%s)' "${not_quick[@]}")"
}

# These stay in the gate, whichever list below has their module.
failure_table_cases() {
    local names
    mapfile -t names < <(awk '/^ / { print $2 }' tests/cases/failure_table.txt)
    any_of 'test(~%s)' "${names[@]}"
}

# These need machines of their own, with containers, systemd or Kubernetes, or they pack a release.
deployment_cases() { process_cases guides:: kubernetes:: packages:: release::the_packing_steps setups:: tutorials:: units::; }

# These need time. The gate has shorter cases of each of their features.
slow_cases() {
    local waiting=(
        acme::{outage,renewal,secret}::
        acme::alone::certificate_failures_are_logged
        acme::cluster::{a_process_paused,an_order_continues}
        check::start::a_bucket_that_refuses_an_operation
        clouds::{azure,google}::
        cluster::{forgotten,idle,scale,users}::
        cluster::networks::machines_form_a_cluster_with_a_slow_resolver
        collecting::requested::{a_requested_collection_can_be_cancelled,a_running_registry_on_a_bucket}
        collecting::full_bucket::
        collecting::now::frequent_immediate_collections
        gateway::degraded::a_download_from_a_hanging_store
        mirror::bucket::a_bucket_caches_what_the_first_pull_streams
        mirror::quirks::a_slow_upstream
        replication::{guides,idle,operators}::
        s3::last_known::{foreign,nodes,partial}::
        s3::sharing::two_hundred_clients
        s3::{slow,starts,versions}::
        status::parts::a_count_of_quotas_that_fails
        web::undo::a_restoration_that_fails_after_its_answer
        webhooks::pulls::the_status_names_late_events
    )
    local large=(
        load::{answers,crowds}::
        load::{memory_used_by_a_burst,ten_concurrent}
        replication::standby::fetch_brings_back_more_tags
        restore::operator::
        retention::limits::many_untagged_images
        s3::{large,many_tags}::
        web::content::a_large_registry
    )
    local under_load=(
        cluster::commands::a_registry_on_a_bucket_takes_many_commands
        collecting::a_registry_collects_during_pushes
        collecting::bucket::a_{cluster,registry}_collects
        failures::gateways::clients_see_no_failure_during_a_rolling_restart
        failures::sessions::uploads_survive_node_failures_in_a_bucket
        gateway::cluster::clients_do_not_notice_killed_nodes
        {gateway,replication}::soak::
    )
    # The gate has the same behaviour with another storage, a single registry, or another cause.
    local variants=(
        check::storage::each_operation_is_tried_on_azure_and_google
        clouds::images_are_stored_in_and_served_from_{azure,google}
        cluster::deleted::a_blob_deleted_at_any_node
        cluster::storage_id::machines_move_to_a_bucket
        collecting::full::a_bucket_that_{denies,refuses}_writes
        collecting::now::a_cluster_in_a_bucket
        collecting::scope::{a_request_in_a_bucket,the_next_leader_keeps_the_scope_of_a_request_in_a_bucket}
        command_line::endpoints::each_command_does_the_same
        mirror::profiles::a_cluster_mirrors
        replication::archive::images_go_from_a_cluster
        retention::attachments::a_signature_goes_when_its_image_is_nowhere_in_a_cluster
        retention::immutable::a_removed_immutable_tag_takes_no_other_image_in_a_cluster
        retention::immutable::one_of_two_racing_nodes_creates_an_immutable_tag_without
        s3::delayed_removals::{a_late_first_attempt,retention}_takes_no_push_along_in_a_cluster
        s3::hung_attempts::a_hung_attempt_undoes_no_later_change_in_a_cluster
        status::settings::a_separate_gateway_and_member
        verify::serving::all_nodes_on_a_bucket
        web::undo::undo_at_another_node_stops_the_deletion_of_images
    )
    # The largest models, three quarters of the simulated group's seeds and its costliest planted faults, the costs of a simulated
    # cluster, and variants of drivers.
    local in_crates=(
        collection::tests::a_{collected_layer,manifest_of_a_deleted_index}_can_be_pushed_again
        collection::tests::a_condemned_index_can_be_tagged_again
        collection::tests::a_removed_tag_is_restored_with_its_whole_image_or_not_at_all
        collection::tests::a_tag_can_move_to_a_condemned_index_despite_a_crash
        collection::tests::an_eviction_during_a_run_shortens_no_push_window
        collection::tests::clients_may_disconnect_before_the_answer
        collection::tests::evicted_data_can_be_pushed_again
        collection::tests::the_model_detects_each_flaw
        background_work_costs_no_more_with_more_nodes
        simulation::a_member_with_a_replaced_disk_is_detected
        simulation::invariants_hold_for_seeds_of_part_{2,3,4}
        simulation::removals_that_lose_the_quorum_are_detected
        simulation::snapshots::snapshots_that_delay_heartbeats_are_detected
        strict_cases::the_contract_holds_with_small_pages
        on_a_google_bucket_that_takes_one_write_a_second
    )
    local benchmark='binary(=short_runs)'

    printf '((%s | %s | %s) - %s)' "$(process_cases "${waiting[@]}" "${large[@]}" "${under_load[@]}" "${variants[@]}")" \
        "$(any_of 'test(=%s)' "${in_crates[@]}")" "$benchmark" "$(failure_table_cases)"
}

gate_cases() { printf 'all() - %s - %s - %s' "$(quick_cases)" "$(deployment_cases)" "$(slow_cases)"; }

# ---- The cases that are marked `#[ignore]`

# The change of the secret is not ignored: it uses the previous release if there is one.
upgrade_cases() { process_cases {failures,replication}::upgrades:: '.*::upgrades_' acme::secret::; }

idle_cases() { process_cases cluster::idle::hourly::; }

# Unit tests and three integration tests use the mark for the child processes of other cases.
long_cases() {
    local children elsewhere
    children="kind(lib) | $(any_of 'binary(=%s)' all deliveries process)"
    # tests/kernel-tls and tests/shares run the first two; the others are steps of a release.
    elsewhere="$(process_cases tls::kernel:: shares:: cluster::earlier::archive:: packages::docker_loads_and_runs_the_released_image)"
    printf 'all() - (%s) - %s - %s - %s' "$children" "$elsewhere" "$(upgrade_cases)" "$(idle_cases)"
}
