// Package fleet takes thousands of MQTT devices through disk and memory alarms.
package fleet

import (
	"fmt"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

const (
	fleetSize    = 5000
	fleetTimeout = 3 * time.Minute
	// fleetAlarm is how long the fleet waits in an alarm. It exceeds the keep alive of Paho, 30 s.
	fleetAlarm = 35 * time.Second
)

// device is a Paho client with a persistent session. It retains "online" whenever it connects, and has the will "offline".
type device struct {
	mqtt.Client
	name     string
	socket   atomic.Pointer[net.Conn]
	connects atomic.Int32
	dead     atomic.Bool
}

func newDevice(at harness.Addresses, name string) *device {
	d := &device{name: name}
	o := mqtt.NewClientOptions().AddBroker("tcp://" + at.MQTT).SetClientID(name).SetCleanSession(false)
	o.SetWill("status/"+name, "offline", 1, true)
	o.SetMaxReconnectInterval(10 * time.Second)
	o.SetOnConnectHandler(func(c mqtt.Client) {
		c.Publish("status/"+name, 1, true, "online")
		d.connects.Add(1)
	})
	o.SetCustomOpenConnectionFn(func(*url.URL, mqtt.ClientOptions) (net.Conn, error) {
		if d.dead.Load() {
			return nil, net.ErrClosed
		}
		socket, err := net.Dial("tcp", at.MQTT)
		if err == nil {
			d.socket.Store(&socket)
		}
		return socket, err
	})
	d.Client = mqtt.NewClient(o)
	return d
}

// breakLink ends the device's connection without a DISCONNECT.
func (d *device) breakLink() { _ = (*d.socket.Load()).(*net.TCPConn).CloseWrite() }

type fleet struct {
	t       *testing.T
	broker  *harness.Broker
	devices []*device
	queue   *amqp.Channel
}

func startFleet(t *testing.T, b *harness.Broker) *fleet {
	var files syscall.Rlimit
	harness.Must(t, syscall.Getrlimit(syscall.RLIMIT_NOFILE, &files))
	if files.Cur < 3*fleetSize {
		t.Skipf("needs %d open files", 3*fleetSize)
	}

	f := &fleet{t: t, broker: b}
	_, f.queue = b.DialAMQP(t)
	harness.Declare(t, f.queue, "readings", "readings.#")
	t.Cleanup(func() {
		for _, d := range f.devices {
			d.dead.Store(true)
			d.Disconnect(0)
		}
	})

	for len(f.devices) < fleetSize {
		var logins []mqtt.Token
		for range 100 {
			d := newDevice(b.Addresses, fmt.Sprint("device", len(f.devices)))
			f.devices = append(f.devices, d)
			logins = append(logins, d.Connect())
		}
		for _, login := range logins {
			harness.WaitToken(t, login)
		}
	}
	f.wantTruePresence()
	return f
}

// wantTruePresence waits until the retained status of every device is right.
func (f *fleet) wantTruePresence() {
	var statuses sync.Map
	watcher := f.broker.DialMQTT(f.t, harness.Name("watcher"))
	defer watcher.Disconnect(0)
	harness.WaitToken(f.t, watcher.Subscribe("status/#", 0, func(_ mqtt.Client, m mqtt.Message) {
		statuses.Store(m.Topic(), string(m.Payload()))
	}))

	wait.Equal(wait.Within(f.t, fleetTimeout), "devices with a false status", 0, func() (wrong int) {
		for _, d := range f.devices {
			if got, ok := statuses.Load("status/" + d.name); !ok || (got == "offline") != d.dead.Load() {
				wrong++
			}
		}
		return wrong
	})
}

// passAlarm takes the fleet through an alarm that is on, and whose cause removeCause removes. A tenth of the devices die
// during the alarm, and another tenth reconnect.
func (f *fleet) passAlarm(removeCause func()) {
	t, b := f.t, f.broker
	for i, d := range f.devices {
		d.Publish("readings/"+d.name, byte(1+i%2), false, d.name)
	}
	before := b.CPU()
	wakeup.Sleep(t.Context(), fleetAlarm)
	t.Logf("the waiting broker used %.1f %% of a core", 100*float64(b.CPU()-before)/float64(fleetAlarm))

	missing := map[string]bool{}
	for i, d := range f.devices {
		if i < fleetSize/10 {
			d.dead.Store(true)
		} else {
			missing[d.name] = true
		}
		if i < fleetSize/5 {
			d.breakLink()
		}
	}
	wakeup.Sleep(t.Context(), 3*time.Second) // so that wills and statuses wait together
	removeCause()
	wait.For(wait.Within(t, fleetTimeout), "the end of the alarm", func() bool { return !b.HasAlarm(t) })

	readings, err := f.queue.Consume("readings", "", true, false, false, false, nil)
	harness.Must(t, err)
	for len(missing) > 0 {
		select {
		case reading, open := <-readings:
			if !open {
				t.Fatal("the consumer of the readings has ended")
			}
			delete(missing, string(reading.Body))
		case <-time.After(fleetTimeout):
			t.Fatalf("missing readings: got %d, want 0", len(missing))
		}
	}
	f.wantTruePresence()
	wakeup.Sleep(t.Context(), 8*time.Second) // longer than the pause between the attempts for a will
	f.wantTruePresence()
}

func TestFleetWaitsThroughADiskAlarm(t *testing.T) {
	slow.Skip(t)
	dir := t.TempDir()
	harness.MountVolume(t, dir, "600m")
	b := harness.Start(t, "--data", dir, "--disk-low", "256MiB", "--memory-limit", "2GiB")
	f := startFleet(t, b)

	filler := filepath.Join(dir, "filler")
	harness.FillVolume(t, filler, 200<<20)
	wait.For(t, "the alarm", func() bool { return b.HasAlarm(t) })

	f.passAlarm(func() { harness.Must(t, os.Remove(filler)) })

	for _, d := range f.devices[fleetSize/5:] {
		if got := d.connects.Load(); got != 1 {
			t.Fatalf("connections of %s: got %d, want 1", d.name, got)
		}
	}
}

// With this memory limit, only half of the devices can wait. The others reconnect until the alarm ends.
func TestFleetDoesNotProlongAMemoryAlarm(t *testing.T) {
	slow.Skip(t)
	b := harness.Start(t, "--memory-limit", "512MiB", "--memory-volatile", "4GiB")
	f := startFleet(t, b)

	conn, ch := b.DialAMQP(t)
	blocked := conn.NotifyBlocked(make(chan amqp.Blocking, 10))
	harness.Must(t, ch.Confirm(false))
	t.Cleanup(b.Kill) // must run first, because a blocked publisher cannot close
	_, err := ch.QueueDeclare("flood", false, true, false, false, nil)
	harness.Must(t, err)

	message := amqp.Publishing{Body: harness.Incompressible(1 << 20), DeliveryMode: amqp.Persistent}
	for !b.HasAlarm(t) {
		confirm, err := ch.PublishWithDeferredConfirm("", "flood", false, false, message)
		harness.Must(t, err)
		select {
		case <-confirm.Done():
		case <-blocked:
		}
	}

	f.passAlarm(func() {
		_, err := f.queue.QueueDelete("flood", false, false, false)
		harness.Must(t, err)
	})
}
