schemaVersion: 2.2
description: Where a shell expands no variable, people write parameters too
parameters:
  Restart: {type: String, default: false, allowedValues: [true, false]}
  Host: {type: String, default: db-1.example.org}
  Text: {type: String, default: ''}
mainSteps:
- name: quotes
  action: aws:runShellScript
  inputs:
    runCommand:
    - "[ '{{ Restart }}' = 'false' ] && echo 'no restart of {{ Host }}'"
    - cat <<'END'
    - host={{Host}}
    - END
    - "echo x | sed 's/x/{{ Host }}/'"
    - echo "{{ Text }}"
