package main

import (
	"cmp"
	"fmt"
	"net/http"
	"syscall"
	"time"
)

// simultaneousLogins measures the first logins of many users at once, from one address and with the
// default limits.
func simultaneousLogins(o *options) error {
	password := func(i int) string { return fmt.Sprintf("password-of-device-%d", i) }
	return withNode(o, func(n *node) error {
		err := inParallel(o.users, 4, func(i int) error {
			// The first request is that of `trivium user create`.
			if _, err := n.api().Try(http.MethodPut, "/api/users/"+deviceID(i),
				fmt.Sprintf(`{"password":%q,"tags":[]}`, password(i))); err != nil {
				return err
			}
			_, err := n.api().Try(http.MethodPut, "/api/permissions/%2F/"+deviceID(i),
				`{"configure":".*","write":".*","read":".*"}`)
			return err
		})
		if err != nil {
			return err
		}
		n.stop(syscall.SIGTERM) // empties the caches
		if _, err := n.start(); err != nil {
			return err
		}
		conns := make([]*mqttConn, o.users)
		errs := make([]error, o.users)
		begin := time.Now()
		cpu := n.CPU()
		_ = inParallel(o.users, o.users, func(i int) error {
			conns[i], errs[i] = dial(n.MQTT, login{client: deviceID(i), user: deviceID(i), password: password(i), clean: true})
			return nil
		})
		took := time.Since(begin)
		cpu = n.CPU() - cpu
		accepted := 0
		for _, c := range conns {
			if c != nil {
				accepted++
				_ = c.Close()
			}
		}
		report("logins", "%d of %d accepted in %.1f s, %.1f ms of CPU each, load average %s",
			accepted, o.users, took.Seconds(), cpu.Seconds()*1000/float64(o.users), loadAverage())
		return cmp.Or(errs...)
	})
}
