package definitions

import (
	"fmt"

	"github.com/trivium-mq/trivium/kernel"
)

// RequireKeys takes pairs of a key name and a bool that is true if the key is missing. It
// reports the missing keys in RabbitMQ's format.
func RequireKeys(keys ...any) error {
	text := ""
	for i := 0; i < len(keys); i += 2 {
		if keys[i+1].(bool) {
			if text != "" {
				text += ","
			}
			text += fmt.Sprintf("{key_missing,%s}", keys[i])
		}
	}
	if text == "" {
		return nil
	}
	return invalid("[" + text + "]")
}

func invalid(reason string) error { return kernel.NewError(kernel.CodeInvalid, "%s", reason) }

// orEmpty returns a slice that encodes as a JSON array even if it is empty.
func orEmpty(list []string) []string {
	if list == nil {
		return []string{}
	}
	return list
}
