package fleet

// RotateSecretKeyRequest rotates the key that secrets are encrypted to.
type RotateSecretKeyRequest struct {
	After int `json:"After"` // number of the key to replace, which makes the request idempotent
}

// RotateSecretKeyResult has the number of the current key.
type RotateSecretKeyResult struct {
	Number int `json:"Number"`
}

// DescribeSecretKeyRequest has no members.
type DescribeSecretKeyRequest struct{}

// DescribeSecretKeyResult describes the key that secrets are encrypted to.
type DescribeSecretKeyResult struct {
	Number  int      `json:"Number"`
	Made    Instant  `json:"Made"`
	Exposed int      `json:"Exposed"` // a former voter could decrypt secrets encrypted to this key number or lower
	Voters  []string `json:"Voters"`  // names of the voters that can decrypt secrets
	Signed  []byte   `json:"Signed"`  // the public key, the private key encrypted for the voters, and their signatures
}

// GetSecretsRequest asks for the plaintext of secret parameters.
type GetSecretsRequest struct {
	Names []string `json:"Names"` // "name", "name:3", "name:label"; at most MaxNames

	InputOf CommandID `json:"InputOf,omitempty"` // instead of Names, asks for the sealed input of a command
}

// GetSecretsResult has the values in the order of the names.
type GetSecretsResult struct {
	Values []string `json:"Values"`

	// For InputOf: the values of InputParameter, and the key that opens them.
	SealedInput []string `json:"SealedInput,omitempty"`
	InputKey    []byte   `json:"InputKey,omitempty"`
}

// CompareSecretRequest asks whether a version of a secret has a value.
type CompareSecretRequest struct {
	Name    string `json:"Name"`
	Version uint32 `json:"Version"`
	SHA256  string `json:"SHA256"` // of the value

	// WithExposed compares with the versions that a former voter could decrypt, instead of SHA256.
	WithExposed bool `json:"WithExposed,omitempty"`
}

// CompareSecretResult is the result of a comparison.
type CompareSecretResult struct {
	Equal bool `json:"Equal"` // always false if the caller may not read the secret

	// Compared is set in response to WithExposed, if the caller may read the secret.
	Compared bool `json:"Compared,omitempty"`
}
