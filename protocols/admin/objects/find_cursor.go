package objects

import (
	"encoding/base64"
	"fmt"
	"strings"

	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

var errFindCursor = rest.BadRequest("cursor must be that of a previous response")

// formatFindCursor returns a cursor as text that needs no escaping in a URL or a shell.
func formatFindCursor(at status.FindCursor) string {
	topic := base64.RawURLEncoding.EncodeToString(append(at.Topic[:], at.Name...))
	return fmt.Sprintf("%d.%d.%d.%d.%s", at.Kind, at.Partition, at.Offset, at.End, topic)
}

// parseFindCursor reverses formatFindCursor. Empty text is the beginning.
func parseFindCursor(text string) (at status.FindCursor, err error) {
	if text == "" {
		return at, nil
	}

	var encoded string
	if _, err := fmt.Sscan(strings.ReplaceAll(text, ".", " "), &at.Kind,
		&at.Partition, &at.Offset, &at.End, &encoded); err != nil {
		return at, errFindCursor
	}

	topic, err := base64.RawURLEncoding.DecodeString(encoded)
	if err != nil || len(topic) < len(at.Topic) {
		return at, errFindCursor
	}

	n := copy(at.Topic[:], topic)
	at.Name = string(topic[n:])
	return at, nil
}
