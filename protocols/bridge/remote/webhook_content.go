package remote

import (
	"bytes"
	"encoding/json"
	"mime"
	"net/http"
	"regexp"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
)

var (
	printable = regexp.MustCompile(`^[ -~]+$`)
	// codingName matches a content coding in lower case (RFC 9110, section 8.4.1).
	codingName = regexp.MustCompile(`^[0-9a-z._+-]+$`)
	// noCoding matches what AMQP clients such as Celery and Spring put into content_encoding for a body that is
	// not encoded. Web frameworks refuse it as a Content-Encoding.
	noCoding = regexp.MustCompile(
		`^(identity|binary|[78]bit|(us-)?ascii|utf[-_]?\d+([-_]?[bl]e)?|iso[-_]?8859[-_]\d+|latin-?\d+|(windows-|cp)\d+)$`)
)

// describeContent sets the headers of a request that say how to read the payload of a record.
func describeContent(h http.Header, v *kernel.View) {
	encoding, _ := v.Header(kernel.HeaderContentEncoding)
	codings := contentCodings(encoding)
	if len(codings) > 0 {
		h.Set("Content-Encoding", strings.Join(codings, ", "))
	}

	// MQTT 3 has no content type, and web frameworks parse no body without one.
	if value, _ := v.Header(kernel.HeaderContentType); isContentType(value) {
		h.Set("Content-Type", string(value))
	} else if len(codings) == 0 && isJSONDocument(v.Value) {
		h.Set("Content-Type", "application/json")
	}
}

// contentCodings returns the codings in the content encoding of a message, or none if that is invalid. Spring
// separates them with colons.
func contentCodings(encoding []byte) (codings []string) {
	if len(encoding) > kernel.MaxName {
		return nil
	}

	for name := range strings.FieldsFuncSeq(strings.ToLower(string(encoding)), func(r rune) bool {
		return r == ',' || r == ':' || r == ' '
	}) {
		if !codingName.MatchString(name) {
			return nil
		}
		if !noCoding.MatchString(name) {
			codings = append(codings, name)
		}
	}
	return codings
}

func isContentType(value []byte) bool {
	if len(value) > kernel.MaxName || !printable.Match(value) {
		return false
	}
	mediaType, _, err := mime.ParseMediaType(string(value))
	return err == nil && strings.Contains(mediaType, "/")
}

// isJSONDocument reports whether a payload is a JSON object or array. A bare value such as 21.5 may be plain text.
func isJSONDocument(payload []byte) bool {
	payload = bytes.TrimLeft(payload, " \t\r\n")
	return len(payload) > 0 && (payload[0] == '{' || payload[0] == '[') && json.Valid(payload)
}
