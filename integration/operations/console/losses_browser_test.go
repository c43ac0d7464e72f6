package console

import "testing"

// TestBrowserCountsLosses answers every dialog that discards; see integration/support/clients/console_losses.js.
func TestBrowserCountsLosses(t *testing.T) { onOneNodeAndWithOneHung(t, "console_losses.js") }

// TestBrowserShowsTrueMessageStates uses the pages of queues, messages and Kafka groups; see
// integration/support/clients/console_messages.js.
func TestBrowserShowsTrueMessageStates(t *testing.T) {
	onOneNodeAndWithOneHung(t, "console_messages.js")
}
