package config

import (
	"strings"
	"testing"
)

func TestVariablesOfOtherBrokersGetAWarning(t *testing.T) {
	for name, setting := range foreignVariables {
		loaded, _ := Load(&Flags{}, []string{name + "=hunter2", "RABBITMQ_HOST=mq"})

		got := loaded.Warnings
		if len(got) != 1 || !strings.Contains(got[0].Text, setting) || strings.Contains(got[0].Text, "hunter2") {
			t.Errorf("warnings for %s: got %q, want one with %s and without the value", name, []Problem(got), setting)
		}
	}
}
