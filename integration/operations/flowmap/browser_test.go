// Package flowmap tests the console's flow map and the histories of devices, in a browser.
package flowmap

import (
	"flag"
	"fmt"
	"net"
	"os"
	"regexp"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/stomptest"
)

var measure = flag.Bool("measure", false, "run TestBrowserTimes, which takes six minutes")

func needBrowser(t *testing.T) {
	t.Helper()
	harness.NeedProgram(t, "chromium")
	for _, pkg := range []string{"playwright-core", "axe-core", "mqtt"} {
		harness.NeedNode(t, pkg)
	}
}

// TestBrowserMapsTheDemo reads the flow map of the live demo; see integration/support/clients/console_flow.js.
func TestBrowserMapsTheDemo(t *testing.T) {
	needBrowser(t)
	t.Parallel()

	console := regexp.MustCompile(`Open http://(\S+)/ `)
	demo := &harness.Process{
		Argv: []string{harness.Binary(t), "demo", "--count", "100", "--watch"},
		Env:  append(os.Environ(), "TMPDIR="+t.TempDir()),
	}

	demo.Ready = func() bool { return console.MatchString(demo.Output()) }
	demo.KillOnCleanup(t)
	harness.Must(t, demo.Start())

	harness.Client(t, 10*time.Minute, "node", "console_flow.js", console.FindStringSubmatch(demo.Output())[1])
}

// TestBrowserShowsHistoryInACluster covers the history, each payload format, a large map and a user with few
// rights; see integration/support/clients/console_history.js.
func TestBrowserShowsHistoryInACluster(t *testing.T) {
	needBrowser(t)
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, Guest: true})

	harness.Client(t, 10*time.Minute, "node", "console_history.js", c.Nodes[1].HTTP, c.Nodes[2].MQTT)
}

// TestBrowserShowsTheDataOfCommonDevices covers silent devices, charts, Sparkplug and dead letters on the map; see
// integration/support/clients/console_devices.js.
func TestBrowserShowsTheDataOfCommonDevices(t *testing.T) {
	needBrowser(t)
	t.Parallel()
	b := harness.Start(t)

	harness.Client(t, 10*time.Minute, "node", "console_devices.js", b.HTTP, b.MQTT)
}

// TestBrowserShowsSTOMPClients covers the map, the charts and the list of connections; see
// integration/support/clients/console_stomp.js.
func TestBrowserShowsSTOMPClients(t *testing.T) {
	needBrowser(t)
	t.Parallel()
	b := harness.StartSTOMP(t)
	socket, err := net.Dial("tcp", b.STOMP)
	harness.Must(t, err)
	defer socket.Close()

	c := stomptest.NewClient(socket)
	_, err = c.Connect(t.Context())
	harness.Must(t, err)
	harness.Must(t, c.Call(t.Context(), "SUBSCRIBE", "", "destination", "/queue/jobs", "id", "0"))
	harness.Must(t, c.Call(t.Context(), "SUBSCRIBE", "", "destination", "/topic/prices", "id", "1"))

	harness.Client(t, 10*time.Minute, "node", "console_stomp.js", b.HTTP)
}

// TestBrowserTimes measures the figures of the benchmarks page. It publishes the readings of an hour within five
// minutes, and opens those five minutes, so each part of the history has as many records to read as in an hour.
func TestBrowserTimes(t *testing.T) {
	if !*measure {
		t.Skip("needs -measure")
	}
	needBrowser(t)
	const devices, readings, period = 5000, 500 * 3600, 290 * time.Second

	b := harness.StartAlone(t)
	b.API().Must(t, "PUT", "topics/%2F/history", `{"partitions":1}`)
	b.API().Must(t, "POST", "bindings/%2F/e/amq.topic/q/history", `{"routing_key":"dev/#"}`)
	gateway := b.DialMQTT(t, "gateway")

	begin := time.Now()
	for n := range readings {
		sent := gateway.Publish(fmt.Sprintf("dev/%d/state", n%devices), 1, false,
			fmt.Sprintf(`{"celsius":%.1f,"n":%d}`, 18+float64(n%97)/10, n))
		if n%1000 == 999 {
			harness.WaitToken(t, sent)
			<-time.After(time.Until(begin.Add(period / readings * time.Duration(n)))) // the pace of the devices
		}
	}

	t.Log(harness.Client(t, 10*time.Minute, "node", "console_times.js", b.HTTP))

	cpu := b.CPU()
	harness.ExpectOutput(t, 0, []string{
		"topic", "search", "history", "--mqtt-topic", "dev/7/state", "--limit", "0", "--url", "http://" + b.HTTP,
	})
	t.Logf("a search scans %.0f records per CPU second", readings/(b.CPU()-cpu).Seconds())
}
