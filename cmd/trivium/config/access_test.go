package config

import (
	"errors"
	"slices"
	"strings"
	"testing"
)

func TestUnknownUsersAreAdmittedOnlyWhereThatIsSafe(t *testing.T) {
	const anyone = "TRIVIUM_ACCESS_ANONYMOUS_USER=anyone "
	for variables, wantRefusal := range map[string]bool{
		anyone:                                false,
		"":                                    true,
		"TRIVIUM_ACCESS_ANONYMOUS_USER=guest": true,
		anyone + "TRIVIUM_OIDC_ISSUER=https://login.example.com":         true,
		anyone + "TRIVIUM_AUTH_HTTP_USER_PATH=https://login.example.com": true,
	} {
		_, err := Load(&Flags{}, append(strings.Fields(variables), "TRIVIUM_MQTT_UNKNOWN_USERS=anonymous"))

		all, _ := errors.AsType[Problems](err)
		refused := slices.ContainsFunc(all, func(p Problem) bool { return p.Setting == "mqtt.unknown_users" && !p.Warning })
		if refused != wantRefusal {
			t.Errorf("with %q: got %v, want a refusal: %t", variables, err, wantRefusal)
		}
	}
}
