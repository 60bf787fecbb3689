package folder

import (
	"bytes"
	"encoding/base64"
	"regexp"
	"strings"
	"sync"
	"unicode"
)

// This file recognizes credentials and ciphertext by their shape. A folder is plain text that users
// commit, and every viewer can read a plaintext parameter, so a credential goes into either only with
// the explicit type String. An import also must not mistake a value that is still encrypted for the
// real one.

func lazyRegexp(pattern string) func() *regexp.Regexp {
	return sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(pattern) })
}

var (
	// privateKey matches the start of a key in the format of PEM, PuTTY or age.
	privateKey = lazyRegexp(`-----BEGIN [A-Z0-9 ]*PRIVATE KEY|PuTTY-User-Key-File-|AGE-SECRET-KEY-1`)

	// privateKeyData matches a PEM label that a key follows, unlike one that a script searches for.
	privateKeyData = lazyRegexp(`-----BEGIN [A-Z0-9 ]*PRIVATE KEY-----(\s|\\n)+[A-Za-z0-9+/]{40}`)

	// accessToken matches the tokens of GitHub, GitLab, Slack and Stripe, and Slack's webhook URLs.
	accessToken = lazyRegexp(`\b(gh[pousr]_\w{30}|github_pat_\w{20}|glpat-[\w-]{20}|xox[abprs]-\w{8}|[rs]k_live_\w{10})|hooks\.slack\.com/services/\w`)

	// embeddedPassword matches a password in a URL, a connection string or JSON, as in
	// postgres://app:hunter2@db1, Pwd=hunter2 or "secret": "hunter2". It does not match password=$VAR.
	embeddedPassword = lazyRegexp(`(?i)://[^\s/:@]*:([^\s/@${]|\$[^\s/@{])[^\s/@]*@|(password|passwd|pwd|secret)("\s*:\s*"|=)[^\s;&"$]`)

	// harmlessValue matches what is not a credential, whatever its name: a switch, as in
	// require_password=true, the path of a file, or a public SSH key.
	harmlessValue = lazyRegexp(`(?i)^(true|false|yes|no|on|off|0|1|/(etc|home|opt|run|srv|var)/\S+|(ssh-|ecdsa-)\S+ AAAA.*)$`)

	camelCase = lazyRegexp(`([a-z0-9])([A-Z])`)

	// credentialName matches lowercase names that end in a word such as "password" or "api_key". Only
	// numbers and a few suffixes may follow, as in db_password_2 or token_prod. It does not match
	// db_password_file or token_ttl.
	credentialName = lazyRegexp(`(password|passwd|passphrase|secret|token|credentials?|(^|_)(pass|pwd|pw)|` +
		`(api|app|access|auth|private|secret|signing|encryption|license|master|ssh)_?key(_base)?)` +
		`(_?\d+|_(prod|production|staging|dev|test|old|new|value|b64|base64|hash))*$`)
)

// CredentialKind returns what kind of credential a named value seems to be, such as "a password", or "".
func CredentialKind(name string, value []byte) string {
	switch {
	case privateKey().Match(value):
		return "a private key"
	case accessToken().Match(value):
		return "an access token"
	case embeddedPassword().Match(value):
		return "a password"
	}

	// The value reveals nothing, so try the name. /app/dbPassword becomes _app_db_password.
	name = strings.ToLower(camelCase().ReplaceAllString(name, "${1}_$2"))
	name = strings.NewReplacer("/", "_", "-", "_", ".", "_").Replace(name)

	if credentialName().MatchString(name) && !harmlessValue().Match(value) {
		return "a password or key"
	}
	return ""
}

// HasPrivateKey reports whether a text contains the data of a private key in the PEM format.
func HasPrivateKey(text string) bool {
	return strings.Contains(text, "PRIVATE KEY") && privateKeyData().MatchString(text)
}

var (
	privateKeyBlock = lazyRegexp(`(?s)-----BEGIN [A-Z0-9 ]*PRIVATE KEY[A-Z ]*-----\s.*?-----END [A-Z0-9 ]+-----`)

	nameOrPath = lazyRegexp(`^[a-z0-9_:-]*[./][a-z0-9_:./-]*$`)

	// assignment matches a line such as `export TOKEN="x"` or `token: x`, and captures the name and the value.
	assignment = lazyRegexp(`^(?:export )?["']?([\w.-]+)["']?\s*(?:=|: )\s*["']?(.*?)["']?,?$`)
)

// isBarePassword reports whether a text is one word that could be a password, as in "deploy:Xq7rt2Lm". Host
// names, paths and versions are not.
func isBarePassword(text []byte) bool {
	const minLength = 8
	isWord := len(text) >= minLength && !bytes.ContainsFunc(text, unicode.IsSpace)
	return isWord && bytes.ContainsFunc(text, unicode.IsLetter) && bytes.ContainsFunc(text, unicode.IsDigit) && !nameOrPath().Match(text)
}

// CredentialsIn returns the parts of a file that seem to be credentials: private keys, the values of
// settings, other lines that contain one, or the only word.
func CredentialsIn(file []byte) [][]byte {
	if word := bytes.TrimSpace(file); isBarePassword(word) {
		return [][]byte{word}
	}

	found := privateKeyBlock().FindAll(file, -1)
	for line := range bytes.Lines(privateKeyBlock().ReplaceAll(file, []byte("\n"))) {
		name, value := "", bytes.TrimSpace(line)
		if m := assignment().FindSubmatch(value); m != nil {
			name, value = string(m[1]), m[2]
		}
		if CredentialKind(name, value) != "" {
			found = append(found, value)
		}
	}
	return found
}

// undecrypted matches what is returned for a SecureString without WithDecryption:
// a KMS ciphertext blob in base64 (AQICAH...), and the placeholders of fleet (sealed:SHA256) and of
// SSM emulators (kms:alias/...).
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
	const kmsProvider = "\x00\x07aws-kms" // two bytes of length, and the name
	knownVersion := b[0] == 1 || b[0] == 2
	return knownVersion && bytes.Contains(b, []byte(kmsProvider))
}

var (
	// encryptedValue matches a single value that sops or Ansible Vault has encrypted.
	encryptedValue = lazyRegexp(`ENC\[AES256_GCM,data:|\$ANSIBLE_VAULT;\d`)

	// vaultHeader matches Ansible Vault's header at the start of a file, or after "!vault |" in YAML.
	vaultHeader = lazyRegexp(`(^|!vault\s+\S\S?\s+)\$ANSIBLE_VAULT;`)

	// sopsChecksum matches the field "mac" or "sops_mac", which sops adds to a file that it encrypts.
	sopsChecksum = lazyRegexp(`\b(sops_)?mac"?\s*[:=]\s*["']?ENC\[AES256_GCM,`)
)

// isEncryptedFile reports whether sops or Ansible Vault has encrypted a file.
func isEncryptedFile(text []byte) bool {
	// The substring tests only spare most files the slower regular expressions.
	byVault := bytes.Contains(text, []byte("$ANSIBLE_VAULT;")) && vaultHeader().Match(text)
	bySops := bytes.Contains(text, []byte("ENC[")) && sopsChecksum().Match(text)
	return byVault || bySops
}
