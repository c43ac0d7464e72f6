package harness

import (
	"os"
	"strings"
	"testing"
)

// init removes the variables of the user's shell that would change what a test does.
func init() {
	if !testing.Testing() {
		return
	}

	for _, variable := range os.Environ() {
		name, _, _ := strings.Cut(variable, "=")

		// Every broker and command of a test would take these as its settings, or as the cluster to work on.
		isSetting := strings.HasPrefix(name, "TRIVIUM_") && name != "TRIVIUM_BIN"
		// Paho's client sends even loopback connections to this proxy.
		isSOCKSProxy := strings.EqualFold(name, "all_proxy")

		if isSetting || isSOCKSProxy {
			_ = os.Unsetenv(name) // fails only for an invalid name
		}
	}
}
