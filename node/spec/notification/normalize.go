package notification

import (
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
)

var typedReference = lazyregexp.New(`^\{\{\s*ssm-secure:\s*(\S+?)\s*\}\}$`)

// Normalize converts the forms that people type to the stored form: it trims spaces, splits
// lists at commas, and turns a parameter's path into a reference.
func Normalize(n *fleet.Notification) {
	var presets []string
	typed := strings.ReplaceAll(strings.Join(n.On, " "), ",", " ")
	for name := range strings.FieldsSeq(strings.ToLower(typed)) {
		if singular := strings.TrimSuffix(name, "s"); slices.Contains(PresetNames(), singular) {
			name = singular
		}
		if !slices.Contains(presets, name) {
			presets = append(presets, name)
		}
	}
	n.On = presets

	for _, pem := range []*string{&n.CA, &n.ClientCert} {
		*pem = strings.TrimSpace(strings.ReplaceAll(*pem, "\r\n", "\n"))
		if *pem != "" {
			*pem += "\n"
		}
	}

	texts := append(SecretFields(n), &n.Description, &n.Lead)
	switch {
	case n.Mail != nil:
		n.Mail.To = splitAddresses(n.Mail.To)
		texts = append(texts, &n.Mail.Server, &n.Mail.From, &n.Mail.User)
	case n.Syslog != nil:
		n.Syslog.Framing = strings.ToLower(strings.TrimSpace(n.Syslog.Framing))
		if n.Syslog.Framing == fleet.FramingOctets {
			n.Syslog.Framing = "" // older voters can read the default in this form
		}
		texts = append(texts, &n.Syslog.Server)
	case n.S3 != nil:
		texts = append(texts, &n.S3.Location, &n.S3.Endpoint, &n.S3.Region)
	}
	for _, text := range texts {
		*text = strings.TrimSpace(*text)
	}

	for _, field := range SecretFields(n) {
		NormalizeReference(field)
	}
}

// listedAddress matches up to the next comma or semicolon outside of quotes.
var listedAddress = lazyregexp.New(`(?s)(?:"(?:[^"\\]|\\.)*"|[^,;])+`)

func splitAddresses(texts []string) (addresses []string) {
	for _, text := range texts {
		for _, part := range listedAddress.FindAllString(text, -1) {
			if part = strings.TrimSpace(part); part != "" {
				addresses = append(addresses, part)
			}
		}
	}
	return addresses
}

// NormalizeReference turns a parameter's path, or a reference with spaces, into the stored form.
func NormalizeReference(field *string) {
	if m := typedReference.FindStringSubmatch(*field); m != nil {
		*field = Reference(m[1])
	} else if strings.HasPrefix(*field, "/") {
		*field = Reference(*field)
	}
}
