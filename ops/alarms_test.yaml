# Recorded outages of three-node clusters, and the alerts that they raise: `promtool test rules ops/alarms_test.yaml`.
#
# For each outage, `/metrics` of all nodes was scraped once before it and twice within a minute during it. Each series
# starts with ten healthy minutes. Then counters grow at the measured rate, gauges stay constant, and ages increase.
rule_files: [alarms.yaml]
evaluation_interval: 1m
tests:
  # Node c was killed.
  - name: node_killed
    interval: 1m
    input_series:
      - {series: 'merganser_clock_offset_seconds{cluster="shop",node="a"}', values: '0.001+0x9 0+0x130'}
      - {series: 'merganser_disk_free_bytes{cluster="shop",node="a"}', values: '57228595200+0x9 56633819136+0x130'}
      - {series: 'merganser_disk_size_bytes{cluster="shop",node="a"}', values: '270553174016+0x9 270553174016+0x130'}
      - {series: 'merganser_links_refused_cluster_total{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_links_refused_in_use_total{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_links_refused_layout_total{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_links_refused_node_total{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_links_refused_protocol_total{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_links_refused_secret_total{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_member_up{cluster="shop",node="a",member="b"}', values: '1+0x9 1+0x130'}
      - {series: 'merganser_member_up{cluster="shop",node="a",member="c"}', values: '1+0x9 0+0x130'}
      - {series: 'merganser_notices_amnesia_total{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_notices_breaker_total{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_notices_corrupt_record_total{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_notices_dot_reused_total{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_notices_key_too_large_total{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_notices_large_context_total{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_notices_range_lost_total{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_open_files_max{cluster="shop",node="a"}', values: '20000+0x9 20000+0x130'}
      - {series: 'merganser_open_files{cluster="shop",node="a"}', values: '24+0x9 24+0x130'}
      - {series: 'merganser_plugin_host_failures_total{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_ready{cluster="shop",node="a"}', values: '1+0x9 1+0x130'}
      - {series: 'merganser_repair_behind_seconds{cluster="shop",node="a",member="b"}', values: '4.618+0x9 3.017+0x130'}
      - {series: 'merganser_repair_behind_seconds{cluster="shop",node="a",member="c"}', values: '12.11+0x9 57.124+60x130'}
      - {series: 'merganser_request_duration_seconds_count{cluster="shop",node="a",keyspace="carts",kind="get",outcome="ok"}', values: '524+0x9 1066+701x130'}
      - {series: 'merganser_request_duration_seconds_count{cluster="shop",node="a",keyspace="carts",kind="put",outcome="ok"}', values: '524+0x9 1066+701x130'}
      - {series: 'merganser_storage_folds_refused_total{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_storage_full{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_storage_pressure{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_clock_offset_seconds{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_disk_free_bytes{cluster="shop",node="b"}', values: '57228595200+0x9 56633819136+0x130'}
      - {series: 'merganser_disk_size_bytes{cluster="shop",node="b"}', values: '270553174016+0x9 270553174016+0x130'}
      - {series: 'merganser_links_refused_cluster_total{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_links_refused_in_use_total{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_links_refused_layout_total{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_links_refused_node_total{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_links_refused_protocol_total{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_links_refused_secret_total{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_member_up{cluster="shop",node="b",member="a"}', values: '1+0x9 1+0x130'}
      - {series: 'merganser_member_up{cluster="shop",node="b",member="c"}', values: '1+0x9 0+0x130'}
      - {series: 'merganser_notices_amnesia_total{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_notices_breaker_total{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_notices_corrupt_record_total{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_notices_dot_reused_total{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_notices_key_too_large_total{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_notices_large_context_total{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_notices_range_lost_total{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_open_files_max{cluster="shop",node="b"}', values: '20000+0x9 20000+0x130'}
      - {series: 'merganser_open_files{cluster="shop",node="b"}', values: '24+0x9 24+0x130'}
      - {series: 'merganser_plugin_host_failures_total{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_ready{cluster="shop",node="b"}', values: '1+0x9 1+0x130'}
      - {series: 'merganser_repair_behind_seconds{cluster="shop",node="b",member="a"}', values: '4.626+0x9 3.02+0x130'}
      - {series: 'merganser_repair_behind_seconds{cluster="shop",node="b",member="c"}', values: '3.112+0x9 48.123+60x130'}
      - {series: 'merganser_request_duration_seconds_count{cluster="shop",node="b",keyspace="carts",kind="get",outcome="ok"}', values: '520+0x9 1063+665x130'}
      - {series: 'merganser_request_duration_seconds_count{cluster="shop",node="b",keyspace="carts",kind="put",outcome="ok"}', values: '520+0x9 1063+665x130'}
      - {series: 'merganser_storage_folds_refused_total{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_storage_full{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_storage_pressure{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_clock_offset_seconds{cluster="shop",node="c"}', values: '0+0x9 stale _x130'}
      - {series: 'merganser_disk_free_bytes{cluster="shop",node="c"}', values: '57228595200+0x9 stale _x130'}
      - {series: 'merganser_disk_size_bytes{cluster="shop",node="c"}', values: '270553174016+0x9 stale _x130'}
      - {series: 'merganser_links_refused_cluster_total{cluster="shop",node="c"}', values: '0+0x9 stale _x130'}
      - {series: 'merganser_links_refused_in_use_total{cluster="shop",node="c"}', values: '0+0x9 stale _x130'}
      - {series: 'merganser_links_refused_layout_total{cluster="shop",node="c"}', values: '0+0x9 stale _x130'}
      - {series: 'merganser_links_refused_node_total{cluster="shop",node="c"}', values: '0+0x9 stale _x130'}
      - {series: 'merganser_links_refused_protocol_total{cluster="shop",node="c"}', values: '0+0x9 stale _x130'}
      - {series: 'merganser_links_refused_secret_total{cluster="shop",node="c"}', values: '0+0x9 stale _x130'}
      - {series: 'merganser_member_up{cluster="shop",node="c",member="a"}', values: '1+0x9 stale _x130'}
      - {series: 'merganser_member_up{cluster="shop",node="c",member="b"}', values: '1+0x9 stale _x130'}
      - {series: 'merganser_notices_amnesia_total{cluster="shop",node="c"}', values: '0+0x9 stale _x130'}
      - {series: 'merganser_notices_breaker_total{cluster="shop",node="c"}', values: '0+0x9 stale _x130'}
      - {series: 'merganser_notices_corrupt_record_total{cluster="shop",node="c"}', values: '0+0x9 stale _x130'}
      - {series: 'merganser_notices_dot_reused_total{cluster="shop",node="c"}', values: '0+0x9 stale _x130'}
      - {series: 'merganser_notices_key_too_large_total{cluster="shop",node="c"}', values: '0+0x9 stale _x130'}
      - {series: 'merganser_notices_large_context_total{cluster="shop",node="c"}', values: '0+0x9 stale _x130'}
      - {series: 'merganser_notices_range_lost_total{cluster="shop",node="c"}', values: '0+0x9 stale _x130'}
      - {series: 'merganser_open_files_max{cluster="shop",node="c"}', values: '20000+0x9 stale _x130'}
      - {series: 'merganser_open_files{cluster="shop",node="c"}', values: '24+0x9 stale _x130'}
      - {series: 'merganser_plugin_host_failures_total{cluster="shop",node="c"}', values: '0+0x9 stale _x130'}
      - {series: 'merganser_ready{cluster="shop",node="c"}', values: '1+0x9 stale _x130'}
      - {series: 'merganser_repair_behind_seconds{cluster="shop",node="c",member="a"}', values: '12.12+0x9 stale _x130'}
      - {series: 'merganser_repair_behind_seconds{cluster="shop",node="c",member="b"}', values: '3.115+0x9 stale _x130'}
      - {series: 'merganser_request_duration_seconds_count{cluster="shop",node="c",keyspace="carts",kind="get",outcome="ok"}', values: '537+0x9 stale _x130'}
      - {series: 'merganser_request_duration_seconds_count{cluster="shop",node="c",keyspace="carts",kind="put",outcome="ok"}', values: '536+0x9 stale _x130'}
      - {series: 'merganser_storage_folds_refused_total{cluster="shop",node="c"}', values: '0+0x9 stale _x130'}
      - {series: 'merganser_storage_full{cluster="shop",node="c"}', values: '0+0x9 stale _x130'}
      - {series: 'merganser_storage_pressure{cluster="shop",node="c"}', values: '0+0x9 stale _x130'}
    promql_expr_test:
      - {expr: 'count(ALERTS)', eval_time: 9m}
      - expr: 'group by (alertname) (ALERTS)'
        eval_time: 135m
        exp_samples:
          - {labels: '{alertname="MerganserNodeDown"}', value: 1}
  # The disk of node c is full.
  - name: disk_full
    interval: 1m
    input_series:
      - {series: 'merganser_clock_offset_seconds{cluster="shop",node="a"}', values: '0+0x9 0.001+0x130'}
      - {series: 'merganser_disk_free_bytes{cluster="shop",node="a"}', values: '57228595200+0x9 56632033280+0x130'}
      - {series: 'merganser_disk_size_bytes{cluster="shop",node="a"}', values: '270553174016+0x9 270553174016+0x130'}
      - {series: 'merganser_links_refused_cluster_total{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_links_refused_in_use_total{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_links_refused_layout_total{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_links_refused_node_total{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_links_refused_protocol_total{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_links_refused_secret_total{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_member_up{cluster="shop",node="a",member="b"}', values: '1+0x9 1+0x130'}
      - {series: 'merganser_member_up{cluster="shop",node="a",member="c"}', values: '1+0x9 1+0x130'}
      - {series: 'merganser_notices_amnesia_total{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_notices_breaker_total{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_notices_corrupt_record_total{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_notices_dot_reused_total{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_notices_key_too_large_total{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_notices_large_context_total{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_notices_range_lost_total{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_open_files_max{cluster="shop",node="a"}', values: '20000+0x9 20000+0x130'}
      - {series: 'merganser_open_files{cluster="shop",node="a"}', values: '24+0x9 25+0x130'}
      - {series: 'merganser_plugin_host_failures_total{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_ready{cluster="shop",node="a"}', values: '1+0x9 1+0x130'}
      - {series: 'merganser_repair_behind_seconds{cluster="shop",node="a",member="b"}', values: '3.479+0x9 0.22+0x130'}
      - {series: 'merganser_repair_behind_seconds{cluster="shop",node="a",member="c"}', values: '4.985+0x9 44.213+60x130'}
      - {series: 'merganser_request_duration_seconds_count{cluster="shop",node="a",keyspace="carts",kind="get",outcome="ok"}', values: '524+0x9 1072+674x130'}
      - {series: 'merganser_request_duration_seconds_count{cluster="shop",node="a",keyspace="carts",kind="put",outcome="ok"}', values: '524+0x9 1072+674x130'}
      - {series: 'merganser_storage_folds_refused_total{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_storage_full{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_storage_pressure{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_clock_offset_seconds{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_disk_free_bytes{cluster="shop",node="b"}', values: '57228529664+0x9 56631640064+0x130'}
      - {series: 'merganser_disk_size_bytes{cluster="shop",node="b"}', values: '270553174016+0x9 270553174016+0x130'}
      - {series: 'merganser_links_refused_cluster_total{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_links_refused_in_use_total{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_links_refused_layout_total{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_links_refused_node_total{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_links_refused_protocol_total{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_links_refused_secret_total{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_member_up{cluster="shop",node="b",member="a"}', values: '1+0x9 1+0x130'}
      - {series: 'merganser_member_up{cluster="shop",node="b",member="c"}', values: '1+0x9 1+0x130'}
      - {series: 'merganser_notices_amnesia_total{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_notices_breaker_total{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_notices_corrupt_record_total{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_notices_dot_reused_total{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_notices_key_too_large_total{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_notices_large_context_total{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_notices_range_lost_total{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_open_files_max{cluster="shop",node="b"}', values: '20000+0x9 20000+0x130'}
      - {series: 'merganser_open_files{cluster="shop",node="b"}', values: '24+0x9 25+0x130'}
      - {series: 'merganser_plugin_host_failures_total{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_ready{cluster="shop",node="b"}', values: '1+0x9 1+0x130'}
      - {series: 'merganser_repair_behind_seconds{cluster="shop",node="b",member="a"}', values: '3.483+0x9 0.225+0x130'}
      - {series: 'merganser_repair_behind_seconds{cluster="shop",node="b",member="c"}', values: '12.557+0x9 59.188+60x130'}
      - {series: 'merganser_request_duration_seconds_count{cluster="shop",node="b",keyspace="carts",kind="get",outcome="ok"}', values: '521+0x9 1066+639x130'}
      - {series: 'merganser_request_duration_seconds_count{cluster="shop",node="b",keyspace="carts",kind="put",outcome="ok"}', values: '521+0x9 1066+639x130'}
      - {series: 'merganser_storage_folds_refused_total{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_storage_full{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_storage_pressure{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_clock_offset_seconds{cluster="shop",node="c"}', values: '0.001+0x9 0+0x130'}
      - {series: 'merganser_disk_free_bytes{cluster="shop",node="c"}', values: '301973504+0x9 12263424+0x130'}
      - {series: 'merganser_disk_size_bytes{cluster="shop",node="c"}', values: '314572800+0x9 314572800+0x130'}
      - {series: 'merganser_links_refused_cluster_total{cluster="shop",node="c"}', values: '0+0x140'}
      - {series: 'merganser_links_refused_in_use_total{cluster="shop",node="c"}', values: '0+0x140'}
      - {series: 'merganser_links_refused_layout_total{cluster="shop",node="c"}', values: '0+0x140'}
      - {series: 'merganser_links_refused_node_total{cluster="shop",node="c"}', values: '0+0x140'}
      - {series: 'merganser_links_refused_protocol_total{cluster="shop",node="c"}', values: '0+0x140'}
      - {series: 'merganser_links_refused_secret_total{cluster="shop",node="c"}', values: '0+0x140'}
      - {series: 'merganser_member_up{cluster="shop",node="c",member="a"}', values: '1+0x9 1+0x130'}
      - {series: 'merganser_member_up{cluster="shop",node="c",member="b"}', values: '1+0x9 1+0x130'}
      - {series: 'merganser_notices_amnesia_total{cluster="shop",node="c"}', values: '0+0x140'}
      - {series: 'merganser_notices_breaker_total{cluster="shop",node="c"}', values: '0+0x140'}
      - {series: 'merganser_notices_corrupt_record_total{cluster="shop",node="c"}', values: '0+0x140'}
      - {series: 'merganser_notices_dot_reused_total{cluster="shop",node="c"}', values: '0+0x140'}
      - {series: 'merganser_notices_key_too_large_total{cluster="shop",node="c"}', values: '0+0x140'}
      - {series: 'merganser_notices_large_context_total{cluster="shop",node="c"}', values: '0+0x140'}
      - {series: 'merganser_notices_range_lost_total{cluster="shop",node="c"}', values: '0+0x140'}
      - {series: 'merganser_open_files_max{cluster="shop",node="c"}', values: '20000+0x9 20000+0x130'}
      - {series: 'merganser_open_files{cluster="shop",node="c"}', values: '24+0x9 25+0x130'}
      - {series: 'merganser_plugin_host_failures_total{cluster="shop",node="c"}', values: '0+0x140'}
      - {series: 'merganser_ready{cluster="shop",node="c"}', values: '1+0x9 1+0x130'}
      - {series: 'merganser_repair_behind_seconds{cluster="shop",node="c",member="a"}', values: '4.991+0x9 44.225+60x130'}
      - {series: 'merganser_repair_behind_seconds{cluster="shop",node="c",member="b"}', values: '12.559+0x9 59.191+60x130'}
      - {series: 'merganser_request_duration_seconds_count{cluster="shop",node="c",keyspace="carts",kind="get",outcome="ok"}', values: '538+0x9 1065+664x130'}
      - {series: 'merganser_request_duration_seconds_count{cluster="shop",node="c",keyspace="carts",kind="put",outcome="elsewhere"}', values: '_x10 471+663x130'}
      - {series: 'merganser_request_duration_seconds_count{cluster="shop",node="c",keyspace="carts",kind="put",outcome="ok"}', values: '538+0x9 594+0x130'}
      - {series: 'merganser_storage_folds_refused_total{cluster="shop",node="c"}', values: '0+0x140'}
      - {series: 'merganser_storage_full{cluster="shop",node="c"}', values: '0+0x9 1+0x130'}
      - {series: 'merganser_storage_pressure{cluster="shop",node="c"}', values: '0+0x140'}
    promql_expr_test:
      - {expr: 'count(ALERTS)', eval_time: 9m}
      - expr: 'group by (alertname) (ALERTS)'
        eval_time: 135m
        exp_samples:
          - {labels: '{alertname="MerganserDiskFull"}', value: 1}
  # The resolver of the keyspace `tags` traps.
  - name: plugin_tripped
    interval: 1m
    input_series:
      - {series: 'merganser_clock_offset_seconds{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_disk_free_bytes{cluster="shop",node="a"}', values: '57228333056+0x9 56633536512+0x130'}
      - {series: 'merganser_disk_size_bytes{cluster="shop",node="a"}', values: '270553174016+0x9 270553174016+0x130'}
      - {series: 'merganser_links_refused_cluster_total{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_links_refused_in_use_total{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_links_refused_layout_total{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_links_refused_node_total{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_links_refused_protocol_total{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_links_refused_secret_total{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_member_up{cluster="shop",node="a",member="b"}', values: '1+0x9 1+0x130'}
      - {series: 'merganser_member_up{cluster="shop",node="a",member="c"}', values: '1+0x9 1+0x130'}
      - {series: 'merganser_notices_amnesia_total{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_notices_breaker_total{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_notices_corrupt_record_total{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_notices_dot_reused_total{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_notices_key_too_large_total{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_notices_large_context_total{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_notices_range_lost_total{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_open_files_max{cluster="shop",node="a"}', values: '20000+0x9 20000+0x130'}
      - {series: 'merganser_open_files{cluster="shop",node="a"}', values: '25+0x9 27+0x130'}
      - {series: 'merganser_plugin_breaker_open{cluster="shop",node="a",keyspace="tags",plugin="fe499d403a0f"}', values: '_x10 1+0x130'}
      - {series: 'merganser_plugin_host_failures_total{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_ready{cluster="shop",node="a"}', values: '1+0x9 1+0x130'}
      - {series: 'merganser_repair_behind_seconds{cluster="shop",node="a",member="b"}', values: '17.796+0x9 5.068+0x130'}
      - {series: 'merganser_repair_behind_seconds{cluster="shop",node="a",member="c"}', values: '8.384+0x9 13.56+0x130'}
      - {series: 'merganser_request_duration_seconds_count{cluster="shop",node="a",keyspace="carts",kind="get",outcome="ok"}', values: '522+0x9 1056+651x130'}
      - {series: 'merganser_request_duration_seconds_count{cluster="shop",node="a",keyspace="carts",kind="put",outcome="ok"}', values: '522+0x9 1056+651x130'}
      - {series: 'merganser_request_duration_seconds_count{cluster="shop",node="a",keyspace="tags",kind="get",outcome="ok"}', values: '_x10 590+687x130'}
      - {series: 'merganser_request_duration_seconds_count{cluster="shop",node="a",keyspace="tags",kind="put",outcome="ok"}', values: '_x10 590+687x130'}
      - {series: 'merganser_storage_folds_refused_total{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_storage_full{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_storage_pressure{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_clock_offset_seconds{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_disk_free_bytes{cluster="shop",node="b"}', values: '57228333056+0x9 56633536512+0x130'}
      - {series: 'merganser_disk_size_bytes{cluster="shop",node="b"}', values: '270553174016+0x9 270553174016+0x130'}
      - {series: 'merganser_links_refused_cluster_total{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_links_refused_in_use_total{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_links_refused_layout_total{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_links_refused_node_total{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_links_refused_protocol_total{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_links_refused_secret_total{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_member_up{cluster="shop",node="b",member="a"}', values: '1+0x9 1+0x130'}
      - {series: 'merganser_member_up{cluster="shop",node="b",member="c"}', values: '1+0x9 1+0x130'}
      - {series: 'merganser_notices_amnesia_total{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_notices_breaker_total{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_notices_corrupt_record_total{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_notices_dot_reused_total{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_notices_key_too_large_total{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_notices_large_context_total{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_notices_range_lost_total{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_open_files_max{cluster="shop",node="b"}', values: '20000+0x9 20000+0x130'}
      - {series: 'merganser_open_files{cluster="shop",node="b"}', values: '25+0x9 27+0x130'}
      - {series: 'merganser_plugin_breaker_open{cluster="shop",node="b",keyspace="tags",plugin="fe499d403a0f"}', values: '_x10 0+0x130'}
      - {series: 'merganser_plugin_host_failures_total{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_ready{cluster="shop",node="b"}', values: '1+0x9 1+0x130'}
      - {series: 'merganser_repair_behind_seconds{cluster="shop",node="b",member="a"}', values: '17.8+0x9 5.072+0x130'}
      - {series: 'merganser_repair_behind_seconds{cluster="shop",node="b",member="c"}', values: '7.154+0x9 4.038+0x130'}
      - {series: 'merganser_request_duration_seconds_count{cluster="shop",node="b",keyspace="carts",kind="get",outcome="ok"}', values: '519+0x9 1091+626x130'}
      - {series: 'merganser_request_duration_seconds_count{cluster="shop",node="b",keyspace="carts",kind="put",outcome="ok"}', values: '518+0x9 1091+626x130'}
      - {series: 'merganser_request_duration_seconds_count{cluster="shop",node="b",keyspace="tags",kind="get",outcome="ok"}', values: '_x10 530+612x130'}
      - {series: 'merganser_request_duration_seconds_count{cluster="shop",node="b",keyspace="tags",kind="put",outcome="ok"}', values: '_x10 530+612x130'}
      - {series: 'merganser_storage_folds_refused_total{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_storage_full{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_storage_pressure{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_clock_offset_seconds{cluster="shop",node="c"}', values: '0+0x140'}
      - {series: 'merganser_disk_free_bytes{cluster="shop",node="c"}', values: '57228333056+0x9 56633536512+0x130'}
      - {series: 'merganser_disk_size_bytes{cluster="shop",node="c"}', values: '270553174016+0x9 270553174016+0x130'}
      - {series: 'merganser_links_refused_cluster_total{cluster="shop",node="c"}', values: '0+0x140'}
      - {series: 'merganser_links_refused_in_use_total{cluster="shop",node="c"}', values: '0+0x140'}
      - {series: 'merganser_links_refused_layout_total{cluster="shop",node="c"}', values: '0+0x140'}
      - {series: 'merganser_links_refused_node_total{cluster="shop",node="c"}', values: '0+0x140'}
      - {series: 'merganser_links_refused_protocol_total{cluster="shop",node="c"}', values: '0+0x140'}
      - {series: 'merganser_links_refused_secret_total{cluster="shop",node="c"}', values: '0+0x140'}
      - {series: 'merganser_member_up{cluster="shop",node="c",member="a"}', values: '1+0x9 1+0x130'}
      - {series: 'merganser_member_up{cluster="shop",node="c",member="b"}', values: '1+0x9 1+0x130'}
      - {series: 'merganser_notices_amnesia_total{cluster="shop",node="c"}', values: '0+0x140'}
      - {series: 'merganser_notices_breaker_total{cluster="shop",node="c"}', values: '0+0x140'}
      - {series: 'merganser_notices_corrupt_record_total{cluster="shop",node="c"}', values: '0+0x140'}
      - {series: 'merganser_notices_dot_reused_total{cluster="shop",node="c"}', values: '0+0x140'}
      - {series: 'merganser_notices_key_too_large_total{cluster="shop",node="c"}', values: '0+0x140'}
      - {series: 'merganser_notices_large_context_total{cluster="shop",node="c"}', values: '0+0x140'}
      - {series: 'merganser_notices_range_lost_total{cluster="shop",node="c"}', values: '0+0x140'}
      - {series: 'merganser_open_files_max{cluster="shop",node="c"}', values: '20000+0x9 20000+0x130'}
      - {series: 'merganser_open_files{cluster="shop",node="c"}', values: '25+0x9 27+0x130'}
      - {series: 'merganser_plugin_breaker_open{cluster="shop",node="c",keyspace="tags",plugin="fe499d403a0f"}', values: '_x10 0+0x130'}
      - {series: 'merganser_plugin_host_failures_total{cluster="shop",node="c"}', values: '0+0x140'}
      - {series: 'merganser_ready{cluster="shop",node="c"}', values: '1+0x9 1+0x130'}
      - {series: 'merganser_repair_behind_seconds{cluster="shop",node="c",member="a"}', values: '8.392+0x9 13.565+0x130'}
      - {series: 'merganser_repair_behind_seconds{cluster="shop",node="c",member="b"}', values: '7.158+0x9 4.04+0x130'}
      - {series: 'merganser_request_duration_seconds_count{cluster="shop",node="c",keyspace="carts",kind="get",outcome="ok"}', values: '535+0x9 1110+652x130'}
      - {series: 'merganser_request_duration_seconds_count{cluster="shop",node="c",keyspace="carts",kind="put",outcome="ok"}', values: '535+0x9 1110+652x130'}
      - {series: 'merganser_request_duration_seconds_count{cluster="shop",node="c",keyspace="tags",kind="get",outcome="ok"}', values: '_x10 534+616x130'}
      - {series: 'merganser_request_duration_seconds_count{cluster="shop",node="c",keyspace="tags",kind="put",outcome="ok"}', values: '_x10 534+616x130'}
      - {series: 'merganser_storage_folds_refused_total{cluster="shop",node="c"}', values: '0+0x140'}
      - {series: 'merganser_storage_full{cluster="shop",node="c"}', values: '0+0x140'}
      - {series: 'merganser_storage_pressure{cluster="shop",node="c"}', values: '0+0x140'}
    promql_expr_test:
      - {expr: 'count(ALERTS)', eval_time: 9m}
      - expr: 'group by (alertname) (ALERTS)'
        eval_time: 135m
        exp_samples:
          - {labels: '{alertname="MerganserPluginStopped"}', value: 1}
  # The clock of c is an hour ahead.
  - name: clock_off
    interval: 1m
    input_series:
      - {series: 'merganser_clock_offset_seconds{cluster="shop",node="a"}', values: '0.001+0x9 -0.001+0x130'}
      - {series: 'merganser_disk_free_bytes{cluster="shop",node="a"}', values: '55333187584+0x9 55446880256+0x130'}
      - {series: 'merganser_disk_size_bytes{cluster="shop",node="a"}', values: '270553174016+0x9 270553174016+0x130'}
      - {series: 'merganser_links_refused_cluster_total{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_links_refused_in_use_total{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_links_refused_layout_total{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_links_refused_node_total{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_links_refused_protocol_total{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_links_refused_secret_total{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_member_up{cluster="shop",node="a",member="b"}', values: '1+0x9 1+0x130'}
      - {series: 'merganser_member_up{cluster="shop",node="a",member="c"}', values: '1+0x9 1+0x130'}
      - {series: 'merganser_notices_amnesia_total{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_notices_breaker_total{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_notices_corrupt_record_total{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_notices_dot_reused_total{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_notices_key_too_large_total{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_notices_large_context_total{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_notices_range_lost_total{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_open_files_max{cluster="shop",node="a"}', values: '20000+0x9 20000+0x130'}
      - {series: 'merganser_open_files{cluster="shop",node="a"}', values: '24+0x9 25+0x130'}
      - {series: 'merganser_plugin_host_failures_total{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_ready{cluster="shop",node="a"}', values: '1+0x9 1+0x130'}
      - {series: 'merganser_repair_behind_seconds{cluster="shop",node="a",member="b"}', values: '16.646+0x9 21.801+0x130'}
      - {series: 'merganser_repair_behind_seconds{cluster="shop",node="a",member="c"}', values: '8.221+0x9 10.384+0x130'}
      - {series: 'merganser_request_duration_seconds_count{cluster="shop",node="a",keyspace="carts",kind="get",outcome="ok"}', values: '436+0x9 896+640x130'}
      - {series: 'merganser_request_duration_seconds_count{cluster="shop",node="a",keyspace="carts",kind="put",outcome="ok"}', values: '436+0x9 896+640x130'}
      - {series: 'merganser_storage_folds_refused_total{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_storage_full{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_storage_pressure{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_clock_offset_seconds{cluster="shop",node="b"}', values: '-0.001+0x9 -0.001+0x130'}
      - {series: 'merganser_disk_free_bytes{cluster="shop",node="b"}', values: '55330304000+0x9 55446880256+0x130'}
      - {series: 'merganser_disk_size_bytes{cluster="shop",node="b"}', values: '270553174016+0x9 270553174016+0x130'}
      - {series: 'merganser_links_refused_cluster_total{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_links_refused_in_use_total{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_links_refused_layout_total{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_links_refused_node_total{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_links_refused_protocol_total{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_links_refused_secret_total{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_member_up{cluster="shop",node="b",member="a"}', values: '1+0x9 1+0x130'}
      - {series: 'merganser_member_up{cluster="shop",node="b",member="c"}', values: '1+0x9 1+0x130'}
      - {series: 'merganser_notices_amnesia_total{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_notices_breaker_total{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_notices_corrupt_record_total{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_notices_dot_reused_total{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_notices_key_too_large_total{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_notices_large_context_total{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_notices_range_lost_total{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_open_files_max{cluster="shop",node="b"}', values: '20000+0x9 20000+0x130'}
      - {series: 'merganser_open_files{cluster="shop",node="b"}', values: '24+0x9 25+0x130'}
      - {series: 'merganser_plugin_host_failures_total{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_ready{cluster="shop",node="b"}', values: '1+0x9 1+0x130'}
      - {series: 'merganser_repair_behind_seconds{cluster="shop",node="b",member="a"}', values: '16.655+0x9 1.992+0x130'}
      - {series: 'merganser_repair_behind_seconds{cluster="shop",node="b",member="c"}', values: '2.382+0x9 6.357+0x130'}
      - {series: 'merganser_request_duration_seconds_count{cluster="shop",node="b",keyspace="carts",kind="get",outcome="ok"}', values: '447+0x9 904+625x130'}
      - {series: 'merganser_request_duration_seconds_count{cluster="shop",node="b",keyspace="carts",kind="put",outcome="ok"}', values: '447+0x9 904+625x130'}
      - {series: 'merganser_storage_folds_refused_total{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_storage_full{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_storage_pressure{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_clock_offset_seconds{cluster="shop",node="c"}', values: '-0.001+0x9 3599.999+0x130'}
      - {series: 'merganser_disk_free_bytes{cluster="shop",node="c"}', values: '55323226112+0x9 55446880256+0x130'}
      - {series: 'merganser_disk_size_bytes{cluster="shop",node="c"}', values: '270553174016+0x9 270553174016+0x130'}
      - {series: 'merganser_links_refused_cluster_total{cluster="shop",node="c"}', values: '0+0x140'}
      - {series: 'merganser_links_refused_in_use_total{cluster="shop",node="c"}', values: '0+0x140'}
      - {series: 'merganser_links_refused_layout_total{cluster="shop",node="c"}', values: '0+0x140'}
      - {series: 'merganser_links_refused_node_total{cluster="shop",node="c"}', values: '0+0x140'}
      - {series: 'merganser_links_refused_protocol_total{cluster="shop",node="c"}', values: '0+0x140'}
      - {series: 'merganser_links_refused_secret_total{cluster="shop",node="c"}', values: '0+0x140'}
      - {series: 'merganser_member_up{cluster="shop",node="c",member="a"}', values: '1+0x9 1+0x130'}
      - {series: 'merganser_member_up{cluster="shop",node="c",member="b"}', values: '1+0x9 1+0x130'}
      - {series: 'merganser_notices_amnesia_total{cluster="shop",node="c"}', values: '0+0x140'}
      - {series: 'merganser_notices_breaker_total{cluster="shop",node="c"}', values: '0+0x140'}
      - {series: 'merganser_notices_corrupt_record_total{cluster="shop",node="c"}', values: '0+0x140'}
      - {series: 'merganser_notices_dot_reused_total{cluster="shop",node="c"}', values: '0+0x140'}
      - {series: 'merganser_notices_key_too_large_total{cluster="shop",node="c"}', values: '0+0x140'}
      - {series: 'merganser_notices_large_context_total{cluster="shop",node="c"}', values: '0+0x140'}
      - {series: 'merganser_notices_range_lost_total{cluster="shop",node="c"}', values: '0+0x140'}
      - {series: 'merganser_open_files_max{cluster="shop",node="c"}', values: '20000+0x9 20000+0x130'}
      - {series: 'merganser_open_files{cluster="shop",node="c"}', values: '24+0x9 25+0x130'}
      - {series: 'merganser_plugin_host_failures_total{cluster="shop",node="c"}', values: '0+0x140'}
      - {series: 'merganser_ready{cluster="shop",node="c"}', values: '1+0x9 1+0x130'}
      - {series: 'merganser_repair_behind_seconds{cluster="shop",node="c",member="a"}', values: '8.254+0x9 10.4+0x130'}
      - {series: 'merganser_repair_behind_seconds{cluster="shop",node="c",member="b"}', values: '2.406+0x9 6.36+0x130'}
      - {series: 'merganser_request_duration_seconds_count{cluster="shop",node="c",keyspace="carts",kind="get",outcome="ok"}', values: '464+0x9 435+625x130'}
      - {series: 'merganser_request_duration_seconds_count{cluster="shop",node="c",keyspace="carts",kind="put",outcome="ok"}', values: '463+0x9 435+624x130'}
      - {series: 'merganser_storage_folds_refused_total{cluster="shop",node="c"}', values: '0+0x140'}
      - {series: 'merganser_storage_full{cluster="shop",node="c"}', values: '0+0x140'}
      - {series: 'merganser_storage_pressure{cluster="shop",node="c"}', values: '0+0x140'}
    promql_expr_test:
      - {expr: 'count(ALERTS)', eval_time: 9m}
      - expr: 'group by (alertname) (ALERTS)'
        eval_time: 135m
        exp_samples:
          - {labels: '{alertname="MerganserClockOff"}', value: 1}
  # No repair for an hour: `repair.period_ms` = 3600000.
  - name: repair_lagging
    interval: 1m
    input_series:
      - {series: 'merganser_clock_offset_seconds{cluster="shop",node="a"}', values: '0.001+0x9 0.001+0x130'}
      - {series: 'merganser_disk_free_bytes{cluster="shop",node="a"}', values: '54467973120+0x9 54467973120+0x130'}
      - {series: 'merganser_disk_size_bytes{cluster="shop",node="a"}', values: '270553174016+0x9 270553174016+0x130'}
      - {series: 'merganser_links_refused_cluster_total{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_links_refused_in_use_total{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_links_refused_layout_total{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_links_refused_node_total{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_links_refused_protocol_total{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_links_refused_secret_total{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_member_up{cluster="shop",node="a",member="b"}', values: '1+0x9 1+0x130'}
      - {series: 'merganser_member_up{cluster="shop",node="a",member="c"}', values: '1+0x9 1+0x130'}
      - {series: 'merganser_notices_amnesia_total{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_notices_breaker_total{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_notices_corrupt_record_total{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_notices_dot_reused_total{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_notices_key_too_large_total{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_notices_large_context_total{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_notices_range_lost_total{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_open_files_max{cluster="shop",node="a"}', values: '20000+0x9 20000+0x130'}
      - {series: 'merganser_open_files{cluster="shop",node="a"}', values: '23+0x9 23+0x130'}
      - {series: 'merganser_plugin_host_failures_total{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_ready{cluster="shop",node="a"}', values: '1+0x9 1+0x130'}
      - {series: 'merganser_repair_behind_seconds{cluster="shop",node="a",member="b"}', values: '492.588+0x9 492.592+60x130'}
      - {series: 'merganser_repair_behind_seconds{cluster="shop",node="a",member="c"}', values: '492.588+0x9 492.592+60x130'}
      - {series: 'merganser_request_duration_seconds_count{cluster="shop",node="a",keyspace="carts",kind="put",outcome="ok"}', values: '5+0x9 5+0x130'}
      - {series: 'merganser_storage_folds_refused_total{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_storage_full{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_storage_pressure{cluster="shop",node="a"}', values: '0+0x140'}
      - {series: 'merganser_clock_offset_seconds{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_disk_free_bytes{cluster="shop",node="b"}', values: '54467973120+0x9 54467973120+0x130'}
      - {series: 'merganser_disk_size_bytes{cluster="shop",node="b"}', values: '270553174016+0x9 270553174016+0x130'}
      - {series: 'merganser_links_refused_cluster_total{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_links_refused_in_use_total{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_links_refused_layout_total{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_links_refused_node_total{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_links_refused_protocol_total{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_links_refused_secret_total{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_member_up{cluster="shop",node="b",member="a"}', values: '1+0x9 1+0x130'}
      - {series: 'merganser_member_up{cluster="shop",node="b",member="c"}', values: '1+0x9 1+0x130'}
      - {series: 'merganser_notices_amnesia_total{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_notices_breaker_total{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_notices_corrupt_record_total{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_notices_dot_reused_total{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_notices_key_too_large_total{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_notices_large_context_total{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_notices_range_lost_total{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_open_files_max{cluster="shop",node="b"}', values: '20000+0x9 20000+0x130'}
      - {series: 'merganser_open_files{cluster="shop",node="b"}', values: '23+0x9 23+0x130'}
      - {series: 'merganser_plugin_host_failures_total{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_ready{cluster="shop",node="b"}', values: '1+0x9 1+0x130'}
      - {series: 'merganser_repair_behind_seconds{cluster="shop",node="b",member="a"}', values: '492.574+0x9 492.577+60x130'}
      - {series: 'merganser_repair_behind_seconds{cluster="shop",node="b",member="c"}', values: '492.574+0x9 492.577+60x130'}
      - {series: 'merganser_request_duration_seconds_count{cluster="shop",node="b",keyspace="carts",kind="put",outcome="ok"}', values: '6+0x9 6+0x130'}
      - {series: 'merganser_storage_folds_refused_total{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_storage_full{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_storage_pressure{cluster="shop",node="b"}', values: '0+0x140'}
      - {series: 'merganser_clock_offset_seconds{cluster="shop",node="c"}', values: '0+0x140'}
      - {series: 'merganser_disk_free_bytes{cluster="shop",node="c"}', values: '54467973120+0x9 54467969024+0x130'}
      - {series: 'merganser_disk_size_bytes{cluster="shop",node="c"}', values: '270553174016+0x9 270553174016+0x130'}
      - {series: 'merganser_links_refused_cluster_total{cluster="shop",node="c"}', values: '0+0x140'}
      - {series: 'merganser_links_refused_in_use_total{cluster="shop",node="c"}', values: '0+0x140'}
      - {series: 'merganser_links_refused_layout_total{cluster="shop",node="c"}', values: '0+0x140'}
      - {series: 'merganser_links_refused_node_total{cluster="shop",node="c"}', values: '0+0x140'}
      - {series: 'merganser_links_refused_protocol_total{cluster="shop",node="c"}', values: '0+0x140'}
      - {series: 'merganser_links_refused_secret_total{cluster="shop",node="c"}', values: '0+0x140'}
      - {series: 'merganser_member_up{cluster="shop",node="c",member="a"}', values: '1+0x9 1+0x130'}
      - {series: 'merganser_member_up{cluster="shop",node="c",member="b"}', values: '1+0x9 1+0x130'}
      - {series: 'merganser_notices_amnesia_total{cluster="shop",node="c"}', values: '0+0x140'}
      - {series: 'merganser_notices_breaker_total{cluster="shop",node="c"}', values: '0+0x140'}
      - {series: 'merganser_notices_corrupt_record_total{cluster="shop",node="c"}', values: '0+0x140'}
      - {series: 'merganser_notices_dot_reused_total{cluster="shop",node="c"}', values: '0+0x140'}
      - {series: 'merganser_notices_key_too_large_total{cluster="shop",node="c"}', values: '0+0x140'}
      - {series: 'merganser_notices_large_context_total{cluster="shop",node="c"}', values: '0+0x140'}
      - {series: 'merganser_notices_range_lost_total{cluster="shop",node="c"}', values: '0+0x140'}
      - {series: 'merganser_open_files_max{cluster="shop",node="c"}', values: '20000+0x9 20000+0x130'}
      - {series: 'merganser_open_files{cluster="shop",node="c"}', values: '23+0x9 23+0x130'}
      - {series: 'merganser_plugin_host_failures_total{cluster="shop",node="c"}', values: '0+0x140'}
      - {series: 'merganser_ready{cluster="shop",node="c"}', values: '1+0x9 1+0x130'}
      - {series: 'merganser_repair_behind_seconds{cluster="shop",node="c",member="a"}', values: '492.587+0x9 492.59+60x130'}
      - {series: 'merganser_repair_behind_seconds{cluster="shop",node="c",member="b"}', values: '492.587+0x9 492.59+60x130'}
      - {series: 'merganser_request_duration_seconds_count{cluster="shop",node="c",keyspace="carts",kind="put",outcome="ok"}', values: '9+0x9 9+0x130'}
      - {series: 'merganser_storage_folds_refused_total{cluster="shop",node="c"}', values: '0+0x140'}
      - {series: 'merganser_storage_full{cluster="shop",node="c"}', values: '0+0x140'}
      - {series: 'merganser_storage_pressure{cluster="shop",node="c"}', values: '0+0x140'}
    promql_expr_test:
      - {expr: 'count(ALERTS)', eval_time: 9m}
      - expr: 'group by (alertname) (ALERTS)'
        eval_time: 135m
        exp_samples:
          - {labels: '{alertname="MerganserRepairBehind"}', value: 1}
  # All nodes of shop stop after ten minutes. The cluster mall goes on.
  - name: all_nodes_down
    interval: 1m
    input_series:
      - {series: 'merganser_ready{cluster="shop",node="a"}', values: '1+0x9 stale'}
      - {series: 'merganser_ready{cluster="shop",node="b"}', values: '1+0x9 stale'}
      - {series: 'merganser_ready{cluster="mall",node="a"}', values: '1+0x140'}
    promql_expr_test:
      - {expr: 'count(ALERTS)', eval_time: 9m}
      - expr: 'ALERTS'
        eval_time: 11m
        exp_samples: &shop_is_down
          - {labels: 'ALERTS{alertname="MerganserClusterDown",alertstate="firing",cluster="shop",severity="critical"}', value: 1}
      - {expr: 'ALERTS', eval_time: 135m, exp_samples: *shop_is_down}
  # A cluster of one node stays down for more than a day, and then returns.
  - name: only_node_down
    interval: 1m
    input_series:
      - {series: 'merganser_ready{cluster="shop",node="a"}', values: '1+0x9 stale _x1500 1+0x9'}
    promql_expr_test:
      - {expr: 'ALERTS', eval_time: 11m, exp_samples: *shop_is_down}
      - expr: 'ALERTS'
        eval_time: 25h
        exp_samples:
          - {labels: 'ALERTS{alertname="MerganserClusterDown",alertstate="firing",severity="critical"}', value: 1}
      - {expr: 'count(ALERTS)', eval_time: 1515m}
  # After ten minutes, a network partition separates the datacenters eu and us, and eu2 dies. The partition heals
  # after an hour, but replication from eu to us does not catch up.
  - name: datacenters_partitioned
    interval: 1m
    input_series:
      - {series: 'merganser_ready{cluster="shop",node="eu1"}', values: '1x131'}
      - {series: 'merganser_member_up{cluster="shop",node="eu1",member="eu2"}', values: '1x9 0x60 1x60'}
      - {series: 'merganser_member_up{cluster="shop",node="eu1",member="us1"}', values: '1x9 0x60 1x60'}
      - {series: 'merganser_member_up{cluster="shop",node="us1",member="eu1"}', values: '1x9 0x60 1x60'}
      - {series: 'merganser_member_datacenter{cluster="shop",node="eu1",member="us1",remote_datacenter="us"}', values: '1x131'}
      - {series: 'merganser_member_datacenter{cluster="shop",node="us1",member="eu1",remote_datacenter="eu"}', values: '1x131'}
      - {series: 'merganser_datacenter_reachable_members{cluster="shop",node="eu1",remote_datacenter="us"}', values: '1x9 0x60 1x60'}
      - {series: 'merganser_datacenter_reachable_members{cluster="shop",node="us1",remote_datacenter="eu"}', values: '2x9 0x60 2x60'}
      - {series: 'merganser_datacenter_lag_seconds{cluster="shop",node="eu1",remote_datacenter="us"}', values: '40x9 100+60x121'}
      - {series: 'merganser_datacenter_lag_seconds{cluster="shop",node="us1",remote_datacenter="eu"}', values: '40x9 100+60x65 40x55'}
    promql_expr_test:
      - {expr: 'count(ALERTS)', eval_time: 9m}
      - expr: &firing 'group by (alertname, member, remote_datacenter) (ALERTS{alertstate="firing"})'
        eval_time: 60m
        exp_samples:
          - {labels: '{alertname="MerganserDatacenterUnreachable",remote_datacenter="eu"}', value: 1}
          - {labels: '{alertname="MerganserDatacenterUnreachable",remote_datacenter="us"}', value: 1}
          - {labels: '{alertname="MerganserNodeDown",member="eu2"}', value: 1}
      - {expr: *firing, eval_time: 75m}
      - expr: *firing
        eval_time: 90m
        exp_samples: [{labels: '{alertname="MerganserDatacenterLags",remote_datacenter="us"}', value: 1}]
  # One of two members of us is down, while a membership change leaves the lag unknown.
  - name: remote_node_down_during_a_change
    interval: 1m
    input_series:
      - {series: 'merganser_ready{cluster="shop",node="eu1"}', values: '1x30'}
      - {series: 'merganser_member_up{cluster="shop",node="eu1",member="us1"}', values: '0x30'}
      - {series: 'merganser_member_datacenter{cluster="shop",node="eu1",member="us1",remote_datacenter="us"}', values: '1x30'}
      - {series: 'merganser_datacenter_reachable_members{cluster="shop",node="eu1",remote_datacenter="us"}', values: '1x30'}
      - {series: 'merganser_datacenter_lag_seconds{cluster="shop",node="eu1",remote_datacenter="us"}', values: '86400+60x30'}
      - {series: 'merganser_move_phase{cluster="shop",node="eu1"}', values: '1x30'}
    promql_expr_test:
      - {expr: *firing, eval_time: 30m, exp_samples: [{labels: '{alertname="MerganserNodeDown",member="us1"}', value: 1}]}
  # The last backup of carts finishes after 10 hours, and the node that heard of it restarts. No backup has the other
  # keyspaces, of which one is dropped and one is new.
  - name: backups_stop
    interval: 1h
    input_series:
      - {series: 'merganser_keyspace_last_backup_timestamp_seconds{cluster="shop",node="a",keyspace="carts"}', values: '0x9 36000 36000 0x30'}
      - {series: 'merganser_keyspace_last_backup_timestamp_seconds{cluster="shop",node="b",keyspace="carts"}', values: '0x42'}
      - {series: 'merganser_keyspace_last_backup_timestamp_seconds{cluster="shop",node="a",keyspace="orders"}', values: '0x42'}
      - {series: 'merganser_keyspace_last_backup_timestamp_seconds{cluster="shop",node="a",keyspace="dropped"}', values: '0x30'}
      - {series: 'merganser_keyspace_last_backup_timestamp_seconds{cluster="shop",node="a",keyspace="new"}', values: '_x20 0x22'}
    promql_expr_test:
      - expr: &too_old 'count by (keyspace) (ALERTS{alertname="MerganserBackupTooOld",alertstate="firing"})'
        eval_time: 36h
        exp_samples: [{labels: '{keyspace="orders"}', value: 1}]
      - expr: *too_old
        eval_time: 38h
        exp_samples: [{labels: '{keyspace="carts"}', value: 1}, {labels: '{keyspace="orders"}', value: 1}]
  # Node a fails to log one merge, and to merge one put. Node b fails to merge puts all the time.
  - name: merges_fail
    interval: 1m
    input_series:
      - {series: 'merganser_merges_unlogged_total{cluster="shop",node="a"}', values: '0x35 1x5'}
      - {series: 'merganser_unmerged_puts_total{cluster="shop",node="a"}', values: '0x37 1x3'}
      - {series: 'merganser_unmerged_puts_total{cluster="shop",node="b"}', values: '0+1x40'}
    promql_expr_test:
      - expr: 'count by (alertname, node) (ALERTS{alertname=~".*(Unlogged|Unmerged)",alertstate="firing"})'
        eval_time: 40m
        exp_samples:
          - {labels: '{alertname="MerganserMergesUnlogged",node="a"}', value: 1}
          - {labels: '{alertname="MerganserPutsUnmerged",node="b"}', value: 1}
  # A replaced pod finds lost keys before its first scrape. Node a found some more than a day earlier.
  - name: loss_before_first_scrape
    interval: 5m
    input_series:
      - {series: 'merganser_notices_range_lost_total{cluster="shop",node="a"}', values: '1x300'}
      - {series: 'merganser_notices_range_lost_total{cluster="shop",node="b"}', values: '_x295 1x5'}
    promql_expr_test:
      - expr: 'count by (node) (ALERTS{alertname="MerganserKeysLost",alertstate="firing"})'
        eval_time: 25h
        exp_samples: [{labels: '{node="b"}', value: 1}]
  # Node b's markers are full, so node a cannot collect. In another cluster, the cause is a member that is down.
  # Node z has collection switched off.
  - name: collection_behind
    interval: 1m
    input_series:
      - {series: 'merganser_tombstone_age_seconds{cluster="shop",node="a"}', values: '0+60x40'}
      - {series: 'merganser_gc_marker_bytes{cluster="shop",node="a"}', values: '10x40'}
      - {series: 'merganser_gc_marker_bytes_limit{cluster="shop",node="a"}', values: '80x40'}
      - {series: 'merganser_gc_marker_refusals_total{cluster="shop",node="a"}', values: '0x30 1x10'}
      - {series: 'merganser_gc_marker_bytes{cluster="shop",node="b"}', values: '79x40'}
      - {series: 'merganser_gc_marker_bytes_limit{cluster="shop",node="b"}', values: '80x40'}
      - {series: 'merganser_gc_marker_refusals_total{cluster="shop",node="b"}', values: '0+9x40'}
      - {series: 'merganser_tombstone_age_seconds{cluster="mall",node="m"}', values: '0+60x40'}
      - {series: 'merganser_member_up{cluster="mall",node="m",member="n"}', values: '0x40'}
      - {series: 'merganser_collection_disabled{cluster="mall",node="m"}', values: '0x40'}
      - {series: 'merganser_tombstone_age_seconds{cluster="mall",node="z"}', values: '0+60x40'}
      - {series: 'merganser_collection_disabled{cluster="mall",node="z"}', values: '1x40'}
    promql_expr_test:
      - expr: 'count by (alertname, node) (ALERTS{alertname=~".*(CollectionBehind|MarkersFull)",alertstate="firing"})'
        eval_time: 33m
        exp_samples:
          - {labels: '{alertname="MerganserCollectionBehind",node="a"}', value: 1}
          - {labels: '{alertname="MerganserCollectionBehind",node="m"}', value: 1}
          - {labels: '{alertname="MerganserGcMarkersFull",node="b"}', value: 1}
