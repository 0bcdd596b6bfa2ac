package console

import (
	"context"
	"strconv"

	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

func formatRate(rate float64) string { return strconv.FormatFloat(rate, 'f', -1, 64) }

func previewRate(ctx context.Context, v *pageRequest) (view, error) {
	s, err := v.formService(ctx)
	if err != nil {
		return view{}, err
	}
	return view{Title: "Declare the rate of " + s.Name, Data: &form{
		Lead:    "Enter the calls a second that the service accepts from the whole cluster. Its other settings do not change.",
		Effects: []effect{{N: 1, Text: "service gets no more calls than that. Further work waits, or is rejected if it cannot finish in time."}},
		Fields:  []field{{Name: "rate", Label: "Calls a second, or 0 for no limit", Value: formatRate(s.DeclaredRate())}},
		Button:  "Declare rate",
	}}, nil
}

func setRate(ctx context.Context, v *pageRequest) (flash, error) {
	rate, err := strconv.ParseFloat(v.Typed("rate"), 64)
	if err != nil {
		return flash{}, reason.New(reason.InvalidField, "enter one such as 50 or 0.5", "%.40q is not a number", v.Typed("rate"))
	}
	s, err := v.formService(ctx)
	if err != nil {
		return flash{}, err
	}
	name := s.Name
	_, err = v.api.PutService(ctx, wire.ServiceSpec{Name: name, CallsPerSecond: &rate})
	if rate == 0 {
		return flash{Text: name + " has no declared rate."}, err
	}
	return flash{Text: name + " now gets at most " + formatRate(rate) + " calls a second."}, err
}
