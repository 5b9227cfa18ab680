// Package checks is shared by the programs of this folder. Each check prints one line.
//
//	PROGRAM PORT TLS_PORT CLUSTER_PORT CERTS [WORD]
//
// CERTS holds ca.pem, client.pem and client.key. Only checks with WORD in their name run, if it is given.
package checks

import (
	"bufio"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"reflect"
	"runtime/debug"
	"strings"
	"time"
)

// Check is one independent check. It fails by panicking with the reason.
type Check struct {
	Name string
	Run  func()
}

const checkMax = 180 * time.Second

func arg(i int) string { return os.Args[i] }

// Addr, TLSAddr and ClusterAddr are the servers given on the command line.
func Addr() string        { return "127.0.0.1:" + arg(1) }
func TLSAddr() string     { return "127.0.0.1:" + arg(2) }
func ClusterAddr() string { return "127.0.0.1:" + arg(3) }

// TLSConfig trusts the server's CA and presents a client certificate.
func TLSConfig() *tls.Config {
	pem, err := os.ReadFile(arg(4) + "/ca.pem")
	Must(err)
	pair, err := tls.LoadX509KeyPair(arg(4)+"/client.pem", arg(4)+"/client.key")
	Must(err)
	pool := x509.NewCertPool()
	pool.AppendCertsFromPEM(pem)
	return &tls.Config{RootCAs: pool, Certificates: []tls.Certificate{pair}, ServerName: "localhost"}
}

// Must panics if it gets an error.
func Must(err error) {
	if err != nil {
		panic(err)
	}
}

// Get returns the value, or panics with the error.
func Get[T any](value T, err error) T {
	Must(err)
	return value
}

// Same panics if the two values differ.
func Same(got, want any) {
	if !reflect.DeepEqual(got, want) {
		panic(fmt.Sprintf("got %#v, want %#v", got, want))
	}
}

// Fails panics unless the error has this text in it.
func Fails(err error, text string) {
	if err == nil || !strings.Contains(err.Error(), text) {
		panic(fmt.Sprintf("got error %v, want %s", err, text))
	}
}

// Until waits for the condition to become true.
func Until(truth func() bool) {
	for deadline := time.Now().Add(20 * time.Second); !truth(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(deadline) {
			panic("not within 20 s")
		}
	}
}

// Restart asks the test that started this program to restart the server, on the same port and data.
func Restart() {
	fmt.Println("restart")
	Get(bufio.NewReader(os.Stdin).ReadString('\n'))
}

func passes(check Check) (passed bool) {
	late := time.AfterFunc(checkMax, func() {
		fmt.Printf("FAIL %s: hangs\n", check.Name)
		os.Exit(1)
	})
	defer late.Stop()
	defer func() {
		if why := recover(); why != nil {
			fmt.Printf("FAIL %s: %v\n%s\n", check.Name, why, debug.Stack())
		}
	}()
	check.Run()
	fmt.Println("ok", check.Name)
	return true
}

// Main runs all checks, calling prepare before each, and exits.
func Main(prepare func(), all []Check) {
	status := 0
	for _, check := range all {
		if len(os.Args) > 5 && !strings.Contains(check.Name, arg(5)) {
			continue
		}
		run := check.Run
		if !passes(Check{check.Name, func() { prepare(); run() }}) {
			status = 1
		}
	}
	os.Exit(status)
}
