package ordinary

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/url"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	mqtt "github.com/eclipse/paho.mqtt.golang"
)

const (
	// patience is how long a valid client waits for one answer.
	patience = 3 * time.Minute
	// handshakeTime is how long a microcontroller computes before it answers the server's certificate.
	handshakeTime = 3 * time.Second
	largeMessage  = 1 << 20
)

// device is a valid MQTT client. All devices share one address, as behind a NAT.
type device struct {
	id       string
	node     int
	slow     bool
	client   mqtt.Client
	mayLose  *atomic.Bool // the scenario has asked for the end of the current connection
	firmware chan int     // sizes of the messages received
}

type fleet struct {
	t       *testing.T
	in      *installation
	devices []*device
	reports int // acknowledged telemetry messages
}

func newFleet(t *testing.T, in *installation) *fleet {
	f := &fleet{t: t, in: in}
	for i := range *deviceCount {
		f.devices = append(f.devices, &device{
			id:       fmt.Sprint("d", i),
			node:     i % len(in.nodes),
			slow:     i%10 == 0,
			firmware: make(chan int, 1),
		})
	}

	t.Cleanup(func() {
		for _, d := range f.devices {
			if d.client != nil {
				d.mayLose.Store(true)
				d.client.Disconnect(0)
			}
		}
	})
	return f
}

// slowConn delays its second write, which follows the server's certificate.
type slowConn struct {
	net.Conn
	writes atomic.Int32
}

func (c *slowConn) Write(b []byte) (int, error) {
	if c.writes.Add(1) == 2 {
		<-time.After(handshakeTime)
	}
	return c.Conn.Write(b)
}

// mqttOptions returns the options of a client that does not retry.
func (in *installation) mqttOptions(node int, id, user, password string, slow bool) *mqtt.ClientOptions {
	config := in.tls.Clone()
	config.ServerName = "localhost"

	o := mqtt.NewClientOptions().AddBroker("tls://" + in.nodes[node].secure.MQTT).SetProtocolVersion(4)
	o.SetClientID(id).SetUsername(user).SetPassword(password)
	o.SetAutoReconnect(false).SetConnectTimeout(patience).SetPingTimeout(patience)
	return o.SetCustomOpenConnectionFn(func(uri *url.URL, _ mqtt.ClientOptions) (net.Conn, error) {
		conn, err := net.DialTimeout("tcp", uri.Host, patience)
		if err != nil {
			return nil, err
		}
		if slow {
			conn = &slowConn{Conn: conn}
		}
		return tls.Client(conn, config), nil
	})
}

// retryOldPasswords runs ten retired devices until the returned function is called.
func (in *installation) retryOldPasswords() (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var retired sync.WaitGroup
	for i := range 10 {
		name := fmt.Sprint("retired", i)
		retired.Go(func() {
			retry := time.NewTicker(2 * time.Second)
			defer retry.Stop()

			for ctx.Err() == nil {
				mqtt.NewClient(in.mqttOptions(i%len(in.nodes), name, name, "old", false)).Connect().Wait()
				select {
				case <-retry.C:
				case <-ctx.Done():
				}
			}
		})
	}

	return func() {
		cancel()
		retired.Wait()
	}
}

func await(token mqtt.Token) error {
	if !token.WaitTimeout(patience) {
		return errors.New("no answer")
	}
	return token.Error()
}

// each runs a step on the devices at once, and ends the test if it fails on any.
func (f *fleet) each(what string, devices []*device, step func(*device) error) {
	f.t.Helper()
	errs := make([]error, len(devices))
	var all sync.WaitGroup
	for i, d := range devices {
		all.Go(func() { errs[i] = step(d) })
	}
	all.Wait()

	failed := make(map[string]int)
	for _, err := range errs {
		if err != nil {
			failed[err.Error()]++
		}
	}

	if len(failed) > 0 {
		f.t.Fatalf("%s of %d devices: got the errors %v, want none", what, len(devices), failed)
	}
}

func (f *fleet) connect(selected func(*device) bool) {
	f.each("login", f.devices, func(d *device) error {
		if !selected(d) {
			return nil
		}

		mayLose := new(atomic.Bool)
		o := f.in.mqttOptions(d.node, d.id, "device", password, d.slow)
		o.SetConnectionLostHandler(func(_ mqtt.Client, err error) {
			if !mayLose.Load() {
				f.t.Errorf("device %s was disconnected: %v", d.id, err)
			}
		})

		d.client, d.mayLose = mqtt.NewClient(o), mayLose
		if err := await(d.client.Connect()); err != nil {
			return err
		}
		return await(d.client.Subscribe("firmware", 0, func(_ mqtt.Client, m mqtt.Message) { d.firmware <- len(m.Payload()) }))
	})
}

func (f *fleet) expectDisconnect(selected func(*device) bool) {
	for _, d := range f.devices {
		if selected(d) {
			d.mayLose.Store(true)
		}
	}
}

func (f *fleet) report() {
	f.each("telemetry", f.devices, func(d *device) error { return await(d.client.Publish("telemetry/"+d.id, 1, false, "21.5")) })
	f.reports += len(f.devices)
}

func (f *fleet) cameras() []*device { return f.devices[:min(*cameraCount, len(f.devices))] }

func randomBytes(n int) []byte {
	b := make([]byte, n)
	rand.Read(b)
	return b
}

func (f *fleet) upload() {
	image := randomBytes(largeMessage)
	f.each("upload", f.cameras(), func(d *device) error { return await(d.client.Publish("image/"+d.id, 1, false, image)) })
}

func (f *fleet) receiveBroadcast(want int) {
	f.each("firmware", f.devices, func(d *device) error {
		select {
		case size := <-d.firmware:
			if size != want {
				return fmt.Errorf("received %d bytes", size)
			}
			return nil
		case <-time.After(patience):
			return errors.New("received nothing")
		}
	})
}
