rule_files: [../../../../docs/observe/prometheus-rules.yml]
evaluation_interval: 1m
tests:
  - name: all is well
    interval: 1m
    input_series:
      - {series: 'fleet_quorum_reached{instance="a"}', values: '1x30'}
      - {series: 'fleet_voters{instance="a"}', values: '3x30'}
      - {series: 'fleet_voters_answering{instance="a"}', values: '3x30'}
      - {series: 'fleet_hosts_lost{instance="a"}', values: '0x30'}
    alert_rule_test:
      - {eval_time: 20m, alertname: FleetNoQuorum}
      - {eval_time: 20m, alertname: FleetNoSpareVoter}
      - {eval_time: 20m, alertname: FleetHostsLost}
  - name: one voter of three is lost, and with it a host
    interval: 1m
    input_series:
      - {series: 'fleet_quorum_reached{instance="a"}', values: '1x30'}
      - {series: 'fleet_quorum_reached{instance="b"}', values: '0x30'}
      - {series: 'fleet_voters{instance="a"}', values: '3x30'}
      - {series: 'fleet_voters_answering{instance="a"}', values: '2x30'}
      - {series: 'fleet_hosts_lost{instance="a"}', values: '1x30'}
    alert_rule_test:
      - {eval_time: 20m, alertname: FleetNoQuorum}
      - eval_time: 4m
        alertname: FleetNoSpareVoter
      - eval_time: 6m
        alertname: FleetNoSpareVoter
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {summary: "Losing one more voter would lose the quorum. Run: fleet quorum ls"}
      - eval_time: 20m
        alertname: FleetHostsLost
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {summary: "1 hosts are offline. Run: fleet node ls"}
  - name: one voter of five is lost
    interval: 1m
    input_series:
      - {series: 'fleet_voters{instance="a"}', values: '5x30'}
      - {series: 'fleet_voters_answering{instance="a"}', values: '4x30'}
    alert_rule_test:
      - {eval_time: 20m, alertname: FleetNoSpareVoter}
  - name: no quorum
    interval: 1m
    input_series:
      - {series: 'fleet_quorum_reached{instance="a"}', values: '1x4 0x30'}
      - {series: 'fleet_quorum_reached{instance="b"}', values: '1x4 0x30'}
    alert_rule_test:
      - {eval_time: 4m, alertname: FleetNoQuorum}
      - eval_time: 10m
        alertname: FleetNoQuorum
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations: {summary: "No host can reach a quorum. On a voter, run: fleet quorum ls --stale"}
  - name: nothing answers
    interval: 1m
    input_series: []
    alert_rule_test:
      - eval_time: 10m
        alertname: FleetNoQuorum
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations: {summary: "No host can reach a quorum. On a voter, run: fleet quorum ls --stale"}
  - name: a notification fails
    interval: 1m
    input_series:
      - {series: 'fleet_notification_failing{instance="a",notification="chat"}', values: '0x30'}
      - {series: 'fleet_notification_failing{instance="a",notification="mail"}', values: '1x30'}
    alert_rule_test:
      - eval_time: 20m
        alertname: FleetNotificationFailing
        exp_alerts:
          - exp_labels: {severity: warning, notification: mail}
            exp_annotations: {summary: "Events are not delivered. Run: fleet notify show mail"}
  - name: slow failures on voter a, but not on host b, whose warning is silenced
    interval: 1m
    input_series:
      - {series: 'fleet_voters{instance="a"}', values: '3x130'}
      - {series: 'fleet_warning_info{instance="a",code="A",level="critical",title="One"}', values: '1x130'}
      - {series: 'fleet_warning_info{instance="a",code="B",level="problem",title="Two"}', values: '1x130'}
      - {series: 'fleet_warning_info{instance="a",code="C",level="notice",title="Three"}', values: '1x130'}
      - {series: 'fleet_warning_info{instance="b",code="D",level="problem",title="Four"}', values: '1x130'}
      - {series: 'fleet_certificate_expiry_timestamp_seconds{instance="a",certificate="quorum"}', values: '3000000x130'}
      - {series: 'fleet_certificate_expiry_timestamp_seconds{instance="b",certificate="quorum"}', values: '5000000x130'}
      - {series: 'fleet_certificate_expiry_timestamp_seconds{instance="a",certificate="agent"}', values: '500000x130'}
      - {series: 'fleet_certificate_expiry_timestamp_seconds{instance="b",certificate="agent"}', values: '900000x130'}
      - {series: 'fleet_disk_size_bytes{instance="a"}', values: '100x130'}
      - {series: 'fleet_disk_free_bytes{instance="a"}', values: '9x130'}
      - {series: 'fleet_disk_size_bytes{instance="b"}', values: '100x130'}
      - {series: 'fleet_disk_free_bytes{instance="b"}', values: '11x130'}
    alert_rule_test:
      - eval_time: 2h
        alertname: FleetCriticalWarning
        exp_alerts:
          - exp_labels: {severity: critical, code: A, title: One}
            exp_annotations: {summary: "One. Run: fleet status"}
      - eval_time: 2h
        alertname: FleetWarning
        exp_alerts:
          - exp_labels: {severity: warning, code: B, title: Two}
            exp_annotations: {summary: "Two. Run: fleet status"}
      - eval_time: 2h
        alertname: FleetNotice
        exp_alerts:
          - exp_labels: {severity: info, code: C, title: Three}
            exp_annotations: {summary: "Three. Run: fleet status"}
      - eval_time: 2h
        alertname: FleetVoterCertificateExpiring
        exp_alerts:
          - exp_labels: {severity: critical, instance: a, certificate: quorum}
            exp_annotations: {summary: "The quorum certificate of a expires within 45 days. Run: fleet quorum renew --root-key FILE"}
      - eval_time: 2h
        alertname: FleetHostCertificateExpiring
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, certificate: agent}
            exp_annotations: {summary: "a has not renewed its certificate. Run there: fleet doctor"}
      - eval_time: 2h
        alertname: FleetDiskLow
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations: {summary: "Less than 10% of the disk is free on a."}
      - eval_time: 2h
        alertname: FleetBackupOld
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {summary: "There is no scheduled backup from the last two days. Run: fleet backup schedule ls"}
  - name: the last backup gets old
    interval: 1m
    input_series:
      - {series: 'fleet_backup_last_timestamp_seconds{instance="a"}', values: '0x3000'}
    alert_rule_test:
      - {eval_time: 47h, alertname: FleetBackupOld}
      - eval_time: 50h
        alertname: FleetBackupOld
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {summary: "There is no scheduled backup from the last two days. Run: fleet backup schedule ls"}
