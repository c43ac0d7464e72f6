package main

import (
	"cmp"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"math/big"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/ports"
	"github.com/trivium-mq/trivium/integration/system/bench/results"
)

// stormPassword is the password of the user "device".
const stormPassword = "correct horse"

// storms measures ordinary loads that arrive at once, with default settings and beside Mosquitto. Every
// client must succeed.
func storms(o *options) error {
	dir, err := os.MkdirTemp(o.dir, "trivium-storms-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)

	cert, key, passwords := filepath.Join(dir, "cert.pem"), filepath.Join(dir, "key.pem"), filepath.Join(dir, "passwords")
	secure, err := ports.Reserve()
	if err = cmp.Or(err, writeCertificate(cert, key)); err != nil {
		return err
	}

	run := func(create func(dir string) (*harness.Broker, error), mosquitto bool) error {
		n, err := newNodeOf(o, create)
		if err != nil {
			return err
		}
		defer n.remove()

		n.mosquitto = mosquitto
		if _, err := n.start(); err != nil {
			return err
		}
		if err := addDevice(n); err != nil {
			return err
		}
		if o.onlyUploads {
			return simultaneousUploads(n)
		}
		if !o.onlyLogins {
			err = cmp.Or(slowHandshakes(n, secure), simultaneousUploads(n))
		}
		if !mosquitto {
			err = cmp.Or(err, loginStorms(n, secure))
		}
		return err
	}

	err = run(func(dir string) (*harness.Broker, error) {
		return harness.NewBroker(o.bin, filepath.Join(dir, "data"),
			"--tls-cert", cert, "--tls-key", key, "--mqtt-tls-listen", secure)
	}, false)
	if o.onlyLogins {
		return err
	}

	bin, missing := exec.LookPath(o.mosquitto)
	if missing != nil {
		report("mosquitto", "skipped: -mosquitto %q names no program", o.mosquitto)
		return err
	}

	host, port, _ := net.SplitHostPort(secure) // it has been listened on
	return cmp.Or(err, exec.Command("mosquitto_passwd", "-c", "-b", passwords, "device", stormPassword).Run(),
		run(func(dir string) (*harness.Broker, error) {
			return harness.NewMosquitto(bin, dir, "log_dest none", "password_file "+passwords,
				"listener "+port+" "+host, "certfile "+cert, "keyfile "+key)
		}, true))
}

func writeCertificate(certFile, keyFile string) error {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return err
	}

	template := &x509.Certificate{
		SerialNumber: big.NewInt(1),
		DNSNames:     []string{"localhost"},
		NotAfter:     time.Now().AddDate(1, 0, 0),
	}
	cert, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return err
	}
	private, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return err
	}

	return cmp.Or(
		os.WriteFile(certFile, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}), 0o600),
		os.WriteFile(keyFile, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private}), 0o600),
	)
}

func addDevice(n *node) error {
	if n.mosquitto {
		return nil
	}
	if _, err := n.api().Try(http.MethodPut, "/api/users/device",
		fmt.Sprintf(`{"password":%q,"tags":[]}`, stormPassword)); err != nil {
		return err
	}
	_, err := n.api().Try(http.MethodPut, "/api/permissions/%2F/device", `{"configure":".*","write":".*","read":".*"}`)
	return err
}

func deviceLogin(i int) login {
	return login{client: deviceID(i), user: "device", password: stormPassword, clean: true}
}

// storm runs clients at once, reports how many have succeeded, and returns the first error.
func storm(n *node, what string, clients int, client func(i int) error) error {
	errs := make([]error, clients)
	var succeeded atomic.Int32
	var all sync.WaitGroup
	begin := time.Now()
	for i := range clients {
		all.Go(func() {
			errs[i] = client(i)
			if errs[i] == nil {
				succeeded.Add(1)
			}
		})
	}
	all.Wait()

	report(n.name()+": "+what, "%d of %d in %.1f s, load average %s",
		succeeded.Load(), clients, time.Since(begin).Seconds(), loadAverage())
	return cmp.Or(errs...)
}

// slowHandshakes connects devices that need 3 s to verify the server's certificate. They give up after
// 10 s, because Mosquitto's listen queue overflows without telling them, and retry after 1 s.
func slowHandshakes(n *node, address string) error {
	config := &tls.Config{
		InsecureSkipVerify: true, // the broker is the process that was just started
		MaxVersion:         tls.VersionTLS12,
		VerifyConnection: func(tls.ConnectionState) error {
			time.Sleep(3 * time.Second)
			return nil
		},
	}

	return storm(n, "TLS handshakes of 3 s", 3000, func(i int) (err error) {
		l := deviceLogin(i)
		l.source, l.tls, l.timeout = sourceAddress(i), config, 10*time.Second
		for range 10 {
			var c *mqttConn
			if c, err = dial(address, l); err == nil {
				return c.Close()
			}
			time.Sleep(time.Second)
		}
		return err
	})
}

func simultaneousUploads(n *node) error {
	const cameras = 400
	conns := make([]*mqttConn, 0, cameras)
	defer func() {
		for _, c := range conns {
			_ = c.Close()
		}
	}()
	for i := range cameras {
		c, err := dial(n.MQTT, deviceLogin(i))
		if err != nil {
			return err
		}
		conns = append(conns, c)
	}

	archive := deviceLogin(cameras)
	archive.clean = false
	c, err := dial(n.MQTT, archive)
	if err != nil {
		return err
	}
	if err := cmp.Or(c.subscribe("image"), c.disconnect()); err != nil {
		return err
	}

	image := make([]byte, 1<<20)
	rand.Read(image)
	n.ResetPeak()
	begin := time.Now()
	err = storm(n, "uploads of 1 MiB", cameras, func(i int) error {
		_, err := conns[i].publish(1, false, func(int) (string, []byte) { return "image", image })
		return err
	})
	took, peak := time.Since(begin), n.peak()>>20

	report(n.name()+": peak memory with the uploads", "%d MiB", peak)
	return cmp.Or(err, n.record("400 uploads of 1 MiB", results.Figures{
		results.Elapsed:    took.Seconds(),
		results.PeakMemory: float64(peak),
	}))
}
