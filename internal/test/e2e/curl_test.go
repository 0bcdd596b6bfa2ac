package e2e

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"strconv"
	"strings"
	"time"
)

// curlArg makes the test binary a replacement for curl, so that the quickstart runs where only Go is installed.
const curlArg = "curl"

// curl implements the options that the quickstart uses, and rejects all others. It treats every HTTP error
// as a failure, like -f.
func curl(args []string) error {
	var url, body string
	var retries, delay int
	method, header := http.MethodGet, http.Header{}
	next := func() (arg string) {
		arg, args = args[0], args[1:]
		return arg
	}
	for len(args) > 0 {
		var err error
		switch arg := next(); arg {
		case "-s", "-sf", "--retry-connrefused", "--retry-all-errors":
		case "--retry":
			retries, err = strconv.Atoi(next())
		case "--retry-delay":
			delay, err = strconv.Atoi(next())
		case "-H":
			name, value, _ := strings.Cut(next(), ": ")
			header.Set(name, value)
		case "-d":
			method, body = http.MethodPost, next()
		default:
			if !strings.HasPrefix(arg, "127.0.0.1:") {
				return fmt.Errorf("unsupported argument %q", arg)
			}
			url = "http://" + arg
		}
		if err != nil {
			return err
		}
	}
	for ; ; retries-- {
		err := printResponse(method, url, header, body)
		if err == nil || retries == 0 {
			return err
		}
		time.Sleep(time.Duration(delay) * time.Second)
	}
}

func printResponse(method, url string, header http.Header, body string) error {
	request, err := http.NewRequest(method, url, strings.NewReader(body))
	if err != nil {
		return err
	}
	request.Header = header
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode >= 400 {
		return errors.New(response.Status)
	}
	_, err = io.Copy(os.Stdout, response.Body)
	return err
}
