rule_files: [alerts.yml]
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
