package cli

import (
	"strings"
	"testing"

	"fleet/node/cli/cmdenv"
)

// A key passed in place of a name must not appear in errors, because CI logs are widely readable.
func TestNoErrorShowsASecret(t *testing.T) {
	const (
		seed       = "4P/dEhUjW9erdToZUydJuGCKBwieNvEdaqv+vmhcKQU="
		credential = "{\n  \"version\": 1,\n  \"key\": \"" + seed + "\",\n  \"fleet\": \"x\"\n}"
		token      = "fleet1_c2VjcmV0c2VjcmV0"
		ageKey     = "AGE-SECRET-KEY-1LH6JAE0K6PEFQAYFC8DNKNY0SE0YMRSYDRSZ27D6R4WWU33ANE0SZQ4AYQ"
		pem        = "-----BEGIN PRIVATE KEY-----\nMC4CAQAwBQYDK2VwBCIEIsecret\n-----END PRIVATE KEY-----"
		phrase     = "correct horse battery"
	)
	for _, tt := range []struct{ variable, value, line string }{
		{"FLEET_CREDENTIAL", credential, "node ls"},
		{"FLEET_CREDENTIAL", "x" + credential, "node ls"},
		{"FLEET_CREDENTIAL", pem, "node ls"},
		{"FLEET_CONTEXT", credential, "node ls"},
		{"FLEET_ADDRESS", credential, "node ls"},
		{"FLEET_BACKUP_PASSPHRASE_FILE", phrase, "backup create x"},
		{"", credential, "node ls --credential VALUE"},
		{"", credential, "context show --context VALUE"},
		{"", credential, "context use VALUE"},
		{"", token, "join --enroll-only --token-file VALUE"},
		{"", token, "join VALUE"},
		{"", ageKey, "backup create x --recipient VALUE"},
		{"", ageKey, "backup create x --recipients-file VALUE"},
		{"", ageKey, "backup inspect ../cli/secrets_test.go --identity VALUE"},
		{"", phrase, "param put /app/password VALUE --secret"},
		{"", phrase, "param put /app/password=VALUE --secret"},
		{"", phrase, "param put /app/password --secret --file VALUE"},
		{"", phrase, "param put /app/password --secret=VALUE"},
		{"", phrase, "param put /app/password VALUE --type SecureString"},
		{"", phrase, "param put /app/password VALUE --pattern ^[0-9]+$"},
		{"", phrase, "param put /app/password a VALUE"},
		{"", phrase, "param put /app/user=me VALUE"},
		{"", phrase, "param put /app/password=a /app/password=VALUE"},
	} {
		w := newWorld(t)
		w.vars[tt.variable] = tt.value
		args := strings.Fields(tt.line)
		for i := range args {
			args[i] = strings.ReplaceAll(args[i], "VALUE", tt.value)
		}
		code := w.run(t, args...)
		said := w.stderr.String()
		if code == cmdenv.ExitDone || said == "" {
			t.Errorf("%s, %s: exit %d: %q", tt.variable, tt.line, code, said)
		}
		for _, secret := range []string{seed, token[7:], ageKey[16:], "EIsecret", phrase} {
			if strings.Contains(said, secret) {
				t.Errorf("%s, %s: the error contains the secret: %s", tt.variable, tt.line, said)
			}
		}
	}
}
