package sinks

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
	"net/http"
	"strconv"
	"strings"
	"time"

	"golang.org/x/net/http/httpguts"
)

// webhook posts each event with the headers of the Standard Webhooks specification.
type webhook struct {
	*endpoint
	key           []byte
	authorization string
}

func newWebhook(cfg Config) (Sink, error) {
	w := &webhook{authorization: strings.TrimSpace(cfg.Webhook.Authorization)}
	if !httpguts.ValidHeaderFieldValue(w.authorization) {
		return nil, errors.New("the Authorization value contains a line break or a control character")
	}

	var err error
	if w.key, err = signingKey(cfg.Webhook.SigningKey); err != nil {
		return nil, err
	}
	w.endpoint, err = newEndpoint(cfg, cfg.Webhook.URL)
	if err == nil && cfg.ClientCert != "" && w.url.Scheme != "https" {
		return nil, errors.New("a client certificate requires an https:// URL")
	}
	return w, err
}

// signingKey decodes a key with the prefix whsec_. Any other text is the key itself.
func signingKey(text string) ([]byte, error) {
	encoded, prefixed := strings.CutPrefix(strings.TrimSpace(text), "whsec_")
	if !prefixed {
		if encoded == "" && text != "" {
			return nil, errors.New("the signing key is blank")
		}
		return []byte(encoded), nil
	}

	key, err := base64.RawStdEncoding.DecodeString(strings.TrimRight(encoded, "="))
	if err != nil || len(key) == 0 {
		return nil, errors.New("the signing key starts with whsec_, but the rest is not base64")
	}
	return key, nil
}

func signWebhook(key []byte, id, timestamp string, body []byte) string {
	mac := hmac.New(sha256.New, key)
	mac.Write([]byte(id + "." + timestamp + "."))
	mac.Write(body)
	return "v1," + base64.StdEncoding.EncodeToString(mac.Sum(nil))
}

func (w *webhook) Send(ctx context.Context, m *Message) error {
	for _, e := range m.Events {
		body, err := json.Marshal(e)
		if err != nil {
			return &Error{Err: err, Rejected: true}
		}

		now := strconv.FormatInt(time.Now().Unix(), 10) // the time of this attempt, because receivers reject old timestamps
		header := http.Header{"Webhook-Id": {e.ID}, "Webhook-Timestamp": {now}}
		if len(w.key) > 0 {
			header.Set("Webhook-Signature", signWebhook(w.key, e.ID, now, body))
		}
		if w.authorization != "" {
			header.Set("Authorization", w.authorization)
		}

		if err := w.post(ctx, header, body, refusesBody); err != nil {
			return err
		}
	}
	return nil
}

func refusesBody(status int, _ string) bool {
	return status == http.StatusBadRequest || status == http.StatusRequestEntityTooLarge ||
		status == http.StatusUnsupportedMediaType || status == http.StatusUnprocessableEntity
}
