package ssm

import (
	"crypto/sha256"
	"fmt"
)

// Account and Region are placeholders for SSM formats that require them.
const (
	Account = "000000000000"
	Region  = "fleet"
)

// ARN returns the ARN of a resource such as "parameter/app/port".
func ARN(resource string) string { return "arn:aws:ssm:" + Region + ":" + Account + ":" + resource }

// UUID returns an ID in the format of a UUID that depends only on text.
func UUID(text string) string {
	b := sha256.Sum256([]byte(text))
	b[6] = b[6]&0x0f | 0x40 // version 4
	b[8] = b[8]&0x3f | 0x80 // the standard variant
	return fmt.Sprintf("%x-%x-%x-%x-%x", b[:4], b[4:6], b[6:8], b[8:10], b[10:16])
}
