package shovel

import (
	"cmp"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/trivium-mq/trivium/kernel"
)

// Webhook holds the settings of a target that gets each message in an HTTP request, as the Standard
// Webhooks specification describes. The secrets, the values of Headers, and all of the target's URI but its
// scheme and host are treated as passwords.
type Webhook struct {
	// Secret signs the requests, unless it is empty; see Keys. During a rotation, PreviousSecret signs them too.
	Secret         string `json:"secret,omitempty"`
	PreviousSecret string `json:"previous_secret,omitempty"`
	// Headers are added to each request. They replace a message's content type and trace context.
	Headers map[string]string `json:"headers,omitempty"`
	// Concurrency is the most requests at once; 0 means one.
	Concurrency int `json:"concurrency,omitempty"`
	// MaxAttempts is the number of failures of a message after which it is a dead letter; 0 is no limit.
	MaxAttempts int `json:"max_attempts,omitempty"`
	// Timeout limits each request; 0 selects a default.
	Timeout time.Duration `json:"timeout,omitempty"`

	// These name PEM files on every node. Without CAFile, the system's authorities verify the server.
	CAFile   string `json:"ca_file,omitempty"`
	CertFile string `json:"cert_file,omitempty"`
	KeyFile  string `json:"key_file,omitempty"`
}

// minWebhookPause is the shortest pause after a failed request.
const minWebhookPause = 100 * time.Millisecond

const (
	maxConcurrency = 256
	minKeyBytes    = 16
)

var (
	// The syntax of a header is that of RFC 9110, section 5.
	headerName  = regexp.MustCompile("^[0-9A-Za-z!#$%&'*+.^_`|~-]+$")
	headerValue = regexp.MustCompile(`^[^\x00-\x08\x0a-\x1f\x7f]*$`)
	// ownHeader matches the headers that frame a request, and those that identify its message.
	ownHeader = regexp.MustCompile(
		`(?i)^(host|content-length|transfer-encoding|trailer|te|connection|upgrade|expect|webhook-(id|timestamp|signature)|trivium-.*)$`)
)

// concurrency returns how many calls of Send the target of a shovel takes at once.
func (s *Spec) concurrency() int {
	if s.Webhook == nil {
		return 1
	}
	return max(s.Webhook.Concurrency, 1)
}

func (w *Webhook) secrets() []*string { return []*string{&w.Secret, &w.PreviousSecret} }

// Keys returns the key of each signature. It leaves out a secret that is Redacted. The error does not quote a secret.
func (w *Webhook) Keys() (keys [][]byte, err error) {
	for _, secret := range w.secrets() {
		if *secret == "" || *secret == Redacted {
			continue
		}
		key, err := base64.StdEncoding.DecodeString(strings.TrimPrefix(*secret, "whsec_"))
		if err != nil || len(key) < minKeyBytes {
			return nil, fmt.Errorf("a secret must be whsec_ and the base64 of at least %d random bytes", minKeyBytes)
		}
		keys = append(keys, key)
	}
	return keys, nil
}

// Redact returns a copy of w with Redacted in place of its secrets, or nil if w is nil.
func (w *Webhook) Redact() *Webhook {
	if w == nil {
		return nil
	}

	shown := *w
	for _, secret := range shown.secrets() {
		if *secret != "" {
			*secret = Redacted
		}
	}
	shown.Headers = maps.Clone(w.Headers)
	for name := range shown.Headers {
		shown.Headers[name] = Redacted
	}
	return &shown
}

// lacksSecret reports whether w, which may be nil, has Redacted in place of a secret.
func (w *Webhook) lacksSecret() bool {
	if w == nil {
		return false
	}
	return w.Secret == Redacted || w.PreviousSecret == Redacted ||
		slices.Contains(slices.Collect(maps.Values(w.Headers)), Redacted)
}

// restoreWebhookSecrets replaces each redacted secret by that of the definition which s replaces, unless
// that would send it to another server.
func (s *Spec) restoreWebhookSecrets(old *Spec) {
	if s.Webhook == nil || old.Webhook == nil || s.Target.origin() != old.Target.origin() {
		return
	}

	w := *s.Webhook
	if w.Secret == Redacted && old.Webhook.Secret != "" {
		w.Secret = old.Webhook.Secret
	}
	// If Secret has changed, a rotation begins, and the old Secret becomes the previous secret.
	if w.PreviousSecret == Redacted {
		previous := old.Webhook.PreviousSecret
		if w.Secret != old.Webhook.Secret {
			previous = old.Webhook.Secret
		}
		w.PreviousSecret = cmp.Or(previous, Redacted)
	}
	w.Headers = maps.Clone(w.Headers)
	for name, value := range old.Webhook.Headers {
		if w.Headers[name] == Redacted {
			w.Headers[name] = value
		}
	}
	s.Webhook = &w
}

// origin returns the scheme and host of a remote endpoint.
func (e *Endpoint) origin() string {
	u, err := ParseURI(e.URIs[0])
	if err != nil {
		return ""
	}
	return originOf(u)
}

// checkWebhook validates the settings of a webhook. Its errors quote none of them.
func (s *Spec) checkWebhook() error {
	w := s.Webhook
	switch {
	case w == nil && s.Target.Protocol != HTTP:
		return nil
	case w == nil || s.Target.Protocol != HTTP || len(s.Target.URIs) != 1:
		return errors.New("a webhook needs one http or https URI with a host")
	case w.Concurrency < 0 || w.Concurrency > maxConcurrency:
		return fmt.Errorf("the concurrency of a webhook must be between 1 and %d", maxConcurrency)
	case w.MaxAttempts < 0 || w.Timeout < 0:
		return errors.New("the attempts and the timeout of a webhook must not be negative")
	case w.PreviousSecret != "" && w.Secret == "":
		return errors.New("a webhook with a previous secret needs a current one")
	}

	for name, value := range w.Headers {
		if !headerName.MatchString(name) || !headerValue.MatchString(value) {
			return errors.New("a header of the webhook has an invalid name or value")
		}
		if ownHeader.MatchString(name) {
			return fmt.Errorf("the shovel sets the header %.64s itself", name)
		}
	}

	_, err := w.Keys()
	return err
}

// Call describes a message to a webhook.
type Call struct {
	// ID identifies the message. It has only letters, digits and an underscore.
	ID string
	// Topic is the MQTT topic, routing key or Kafka topic, and Key the record key if the publisher
	// chose one. Either may have any bytes.
	Topic, Key string
	// Published is the timestamp of the record in Unix milliseconds. It is negative if there is none.
	Published int64
	// Sequence is equal in the messages that must arrive in order, and empty if there is no such order.
	Sequence string

	fingerprint fingerprint // set if the ID is one of issuedIDs
}

// newCall describes a message as the webhook of spec has received it.
func (t *shovelTask) newCall(m *Message, spec *Spec, from address) *Call {
	call := &Call{Topic: from.name, Published: m.View.Timestamp}
	if t.issued != nil {
		call.fingerprint = fingerprintOf(m)
		call.ID = t.issued.issue(call.fingerprint, m.Redelivered)
	} else {
		call.ID = t.messageID(m)
	}

	isMQTT := spec.Source.Protocol == MQTT
	if _, isAMQP := reserved(m.View, kernel.HeaderExchange); isAMQP && !isMQTT {
		call.Topic = from.key
	}
	if from.ownKey {
		call.Key = string(m.View.Key)
	}

	// The routing key of the default exchange is the name of the queue, which all its messages share.
	call.Sequence = call.Key
	if call.Key == "" && (isMQTT || from.exchange != kernel.ExchangeDefault) {
		call.Sequence = from.name
	}
	return call
}

// messageID returns Call.ID for a source in this cluster or a log of another broker. The ID is a hash of the record's
// position, so every leader derives the same ID. The content is hashed too, because a restored cluster uses offsets
// again, and a retained message has no offset.
func (t *shovelTask) messageID(m *Message) string {
	topic, timestamp := t.sourceTopic.String(), m.View.Timestamp
	if e := &t.spec.Source; e.Remote() {
		topic = t.sourceBroker
		if e.Stream { // its timestamp is that of the delivery
			timestamp = 0
		}
	}

	place := fmt.Appendf(nil, "%q %q %s %q %d %d %d %x %x", t.spec.Tenant, t.spec.Name, topic, m.Topic, m.Partition, m.Offset,
		timestamp, sha256.Sum256(m.View.Key), sha256.Sum256(m.View.Value))
	sum := sha256.Sum256(place)
	return fmt.Sprintf("msg_%x", sum[:16])
}
