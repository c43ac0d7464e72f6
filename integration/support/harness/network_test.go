package harness

import (
	"bufio"
	"fmt"
	"net"
	"os"
	"os/exec"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// TestNetwork checks forwarding, delay, one-way partitions and healing. The hosts run
// this test binary as an echo server.
func TestNetwork(t *testing.T) {
	slow.Skip(t)
	if at := os.Getenv("HARNESS_ECHO"); at != "" {
		echo(at)
		return
	}

	n := NewNetwork(t, 2)
	for host := 1; host <= 2; host++ {
		argv := n.Command(host, os.Args[0], "-test.run=^TestNetwork$")
		cmd := exec.Command(argv[0], argv[1:]...)
		cmd.Env = append(os.Environ(), "HARNESS_ECHO="+n.Host(host)+":7")
		dieWithParent(cmd)
		Must(t, cmd.Start())
		t.Cleanup(func() {
			_ = cmd.Process.Kill()
			_ = cmd.Wait()
		})
	}

	var c net.Conn
	wait.For(t, "the node accepts", func() (ok bool) {
		var err error
		c, err = net.DialTimeout("tcp", n.Host(1)+":7", time.Second)
		return err == nil
	})
	defer c.Close()

	rd := bufio.NewReader(c)
	ask := func(timeout time.Duration) error {
		Must(t, c.SetDeadline(time.Now().Add(timeout)))
		if _, err := fmt.Fprintln(c, "hello"); err != nil {
			return err
		}
		_, err := rd.ReadString('\n')
		return err
	}

	Must(t, ask(Timeout))
	n.Set(1, 0, Link{Delay: 100 * time.Millisecond})
	begin := time.Now()
	Must(t, ask(Timeout))
	if took := time.Since(begin); took < 100*time.Millisecond || took > time.Second {
		t.Errorf("round trip over a delayed link took %v, want 100ms to 1s", took)
	}

	n.Set(1, 0, Link{Cut: true}) // outbound only; the node still receives
	if ask(300*time.Millisecond) == nil {
		t.Error("an answer came over a link that is cut")
	}
	if n.Lost() == 0 {
		t.Error("no packet was lost")
	}

	n.Heal()
	Must(t, ask(Timeout)) // TCP retransmits the previous response
}

func echo(at string) {
	l, err := net.Listen("tcp", at)
	if err != nil {
		fmt.Println(err)
		os.Exit(1)
	}
	for {
		c, err := l.Accept()
		if err != nil {
			return
		}
		go func() {
			rd := bufio.NewReader(c)
			for {
				line, err := rd.ReadString('\n')
				if err != nil {
					return
				}
				if _, err := fmt.Fprint(c, line); err != nil {
					return
				}
			}
		}()
	}
}
