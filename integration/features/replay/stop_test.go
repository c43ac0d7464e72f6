package replay

import (
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/wait"
)

// Under a rate quota, a batch takes much longer than a shovel may take to stop.
func TestStoppedOrDeletedShovelRepeatsNothing(t *testing.T) {
	const count = 2000
	onOneNodeAndThree(t, func(t *testing.T, s *site) {
		cases := []string{"stop-shovel", "delete-shovel", "stop-move", "delete-move"}
		for _, name := range cases {
			s.declare(name+".from", nil)
			s.declare(name+".to", nil)
			s.run(numbers(count), "pub", name+".from")
		}
		s.run("", "quota", "set", "--tenant", "/", "max-message-rate=60")

		for _, name := range cases {
			from, to := name+".from", name+".to"
			verb, kind, _ := strings.Cut(name, "-")
			if kind == "move" {
				name = strings.TrimSpace(s.run("", "queue", "move", from, to, "--detach"))
			} else {
				s.run("", "shovel", "set", name, "src-queue="+from, "dest-queue="+to)
			}
			wait.Equal(t, "whether messages have arrived", true, func() bool { return s.messages(to) > 30 })

			s.run("", "shovel", verb, name)

			arrived := len(s.search(to))
			s.awaitMessages(from, count-arrived)
			if got := s.messages(to); got != arrived || arrived == count {
				t.Errorf("%s: got %d messages, want the %d at the end of the command, of %d", to, got, arrived, count)
			}
		}
	})
}
