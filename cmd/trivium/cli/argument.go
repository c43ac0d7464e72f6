package cli

import (
	"encoding/json"
	"strings"
)

// arguments parses NAME=VALUE pairs. A value that is valid JSON keeps its JSON type; any
// other value is a string.
func arguments(pairs []string) (map[string]any, error) {
	args := map[string]any{}
	for _, pair := range pairs {
		name, text, ok := strings.Cut(pair, "=")
		if !ok || name == "" {
			return nil, usage("--argument must be NAME=VALUE, not %q", pair)
		}
		var v any
		if json.Unmarshal([]byte(text), &v) == nil {
			args[name] = json.RawMessage(text)
			continue
		}
		args[name] = text
	}
	return args, nil
}
