# Alerts for one fleet. Scrape at least all of its voters.
groups:
  - name: fleet
    rules:
      - alert: FleetNoQuorum
        expr: max(fleet_quorum_reached) == 0 or absent(fleet_quorum_reached)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "No host can reach a quorum. On a voter, run: fleet quorum ls --stale"
      - alert: FleetNoSpareVoter
        expr: min(fleet_voters_answering - floor(fleet_voters / 2)) <= 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Losing one more voter would lose the quorum. Run: fleet quorum ls"
      - alert: FleetHostsLost
        expr: max(fleet_hosts_lost) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} hosts are offline. Run: fleet node ls"
      - alert: FleetNotificationFailing
        expr: max by (notification) (fleet_notification_failing) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Events are not delivered. Run: fleet notify show {{ $labels.notification }}"
      # Voters report the warnings of all hosts, and leave out silenced ones.
      - alert: FleetCriticalWarning
        expr: max by (code, title) (fleet_warning_info{level="critical"} and on (instance) fleet_voters)
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.title }}. Run: fleet status"
      - alert: FleetWarning
        expr: max by (code, title) (fleet_warning_info{level="problem"} and on (instance) fleet_voters)
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.title }}. Run: fleet status"
      - alert: FleetNotice
        expr: max by (code, title) (fleet_warning_info{level="notice"} and on (instance) fleet_voters)
        for: 1h
        labels: {severity: info}
        annotations:
          summary: "{{ $labels.title }}. Run: fleet status"
      - alert: FleetVoterCertificateExpiring
        expr: fleet_certificate_expiry_timestamp_seconds{certificate="quorum"} - time() < 45 * 86400
        for: 1h
        labels: {severity: critical}
        annotations:
          summary: "The quorum certificate of {{ $labels.instance }} expires within 45 days. Run: fleet quorum renew --root-key FILE"
      - alert: FleetHostCertificateExpiring
        expr: fleet_certificate_expiry_timestamp_seconds{certificate="agent"} - time() < 7 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has not renewed its certificate. Run there: fleet doctor"
      # Raise the age if you back up less often than daily.
      - alert: FleetBackupOld
        expr: time() - max(fleet_backup_last_timestamp_seconds) > 2 * 86400 or absent(fleet_backup_last_timestamp_seconds)
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "There is no scheduled backup from the last two days. Run: fleet backup schedule ls"
      - alert: FleetDiskLow
        expr: fleet_disk_free_bytes / fleet_disk_size_bytes < 0.1
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "Less than 10% of the disk is free on {{ $labels.instance }}."
