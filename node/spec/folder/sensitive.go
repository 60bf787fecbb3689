package folder

import (
	"bytes"
	"encoding/base64"
	"regexp"
	"slices"
	"strings"
	"sync"
)

// This file recognizes credentials and ciphertext by their shape.

func lazyRegexp(pattern string) func() *regexp.Regexp {
	return sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(pattern) })
}

var (
	privateKey  = lazyRegexp(`-----BEGIN [A-Z0-9 ]*PRIVATE KEY|PuTTY-User-Key-File-|AGE-SECRET-KEY-1`)
	accessToken = lazyRegexp(`\b(gh[pousr]_\w{30}|github_pat_\w{20}|glpat-[\w-]{20}|xox[abprs]-\w{8}|[rs]k_live_\w{10})|hooks\.slack\.com/services/\w`)
	// A password in a URL, a connection string or embedded JSON.
	embeddedPassword = lazyRegexp(`(?i)://[^\s/:@]*:[^\s/@]+@|(password|passwd|pwd|secret)("\s*:\s*"|=)[^\s;&"$]`)

	camelCase = lazyRegexp(`([a-z0-9])([A-Z])`)
	// credentialName matches names that end in a word such as "password" or "token". It does not
	// match DB_PASSWORD_FILE or TOKEN_TTL.
	credentialName = lazyRegexp(`(password|passwd|passphrase|secret|token|credentials?|(^|_)(pass|pwd|pw)|` +
		`(api|app|access|auth|private|secret|signing|encryption|license|master|ssh)_?key(_base)?)` +
		`(_?\d+|_(prod|production|staging|dev|test|old|new|value|b64|base64|hash))*$`)
)

// credentialKind returns what kind of credential an item seems to hold, or "".
func credentialKind(item *Item) string {
	switch {
	case privateKey().Match(item.Content):
		return "a private key"
	case accessToken().Match(item.Content):
		return "an access token"
	case item.Type != Parameter:
		return ""
	case embeddedPassword().Match(item.Content):
		return "a password"
	}

	name := strings.ToLower(camelCase().ReplaceAllString(item.Name, "${1}_$2"))
	name = strings.NewReplacer("/", "_", "-", "_", ".", "_").Replace(name)
	isSwitch := slices.Contains([]string{"true", "false", "yes", "no", "on", "off", "0", "1"}, strings.ToLower(string(item.Content)))
	if credentialName().MatchString(name) && !isSwitch {
		return "a password or key"
	}
	return ""
}

// undecrypted matches what is returned for a SecureString without WithDecryption:
// a KMS ciphertext blob, and the placeholders of fleet and of SSM emulators.
var undecrypted = lazyRegexp(`^(AQ[EI][BC]AH[A-Za-z0-9+/]{20,}={0,2}$|sealed:[0-9a-f]{64}$|kms:(alias/|arn:|default:))`)

// isCiphertext reports whether a value was exported without --with-decryption.
func isCiphertext(value []byte) bool {
	if undecrypted().Match(value) {
		return true
	}

	// The advanced tier returns a message of the AWS Encryption SDK, version 1 or 2,
	// whose header names its key provider.
	b, err := base64.StdEncoding.DecodeString(string(value))
	if err != nil || len(b) == 0 {
		return false
	}
	knownVersion := b[0] == 1 || b[0] == 2
	return knownVersion && bytes.Contains(b, []byte("\x00\x07aws-kms"))
}

var (
	encryptedValue = lazyRegexp(`ENC\[AES256_GCM,data:|\$ANSIBLE_VAULT;\d`)
	vaultHeader    = lazyRegexp(`(^|!vault\s+\S\S?\s+)\$ANSIBLE_VAULT;`)
	sopsChecksum   = lazyRegexp(`\b(sops_)?mac"?\s*[:=]\s*["']?ENC\[AES256_GCM,`)
)

// isEncryptedFile reports whether sops or Ansible Vault has encrypted a file.
func isEncryptedFile(text []byte) bool {
	byVault := bytes.Contains(text, []byte("$ANSIBLE_VAULT;")) && vaultHeader().Match(text)
	bySops := bytes.Contains(text, []byte("ENC[")) && sopsChecksum().Match(text)
	return byVault || bySops
}
