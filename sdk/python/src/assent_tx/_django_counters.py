"""Keeps Django's `save()` from writing back columns that declared changes update.

For an UPDATE, the field's `pre_save` returns `F(name)`, so the statement assigns the column to itself. Passing
`update_fields` instead would change what signal handlers see, and would break a `save()` that has to insert.

To tell a stale value from an assigned one, each instance remembers the value that it last read or wrote.
"""

import functools
import inspect
from collections.abc import Callable, Iterable, Iterator
from copy import deepcopy
from dataclasses import dataclass, replace
from typing import Any

from django.core.exceptions import FieldDoesNotExist
from django.db import router
from django.db.models import F, Field, Model
from django.db.models.expressions import DatabaseDefault

from ._errors import UsageError

_protected: set[Field[Any, Any]] = set()


def protect_counters(model: type[Model], *names: str) -> None:
    """Stop `save()` from overwriting these fields of an existing row. Call it once, as in `AppConfig.ready`.

    `save()` then leaves the columns as they are, and raises `UsageError` if the instance's value was changed. It still
    writes a new row, an expression such as `F("sold") + 1`, and a field that its caller names in `update_fields`. An
    expression is applied once, and then replaced by the column's value. A retry after a rollback must assign it again.

    The protection covers the model that has the column, with all its proxies and subclasses. It does not cover
    `update`, `bulk_update`, `bulk_create`, `loaddata` or the models of a migration.
    """
    if not (isinstance(model, type) and issubclass(model, Model)) or model._meta.abstract or not names:
        raise UsageError('protect_counters needs a concrete model and its fields: protect_counters(Stock, "sold")')
    for field in [_counter_field(model, name) for name in names]:
        if field not in _protected:
            _protected.add(field)
            _Counter(field).install()


def _counter_field(model: type[Model], name: str) -> Field[Any, Any]:
    try:
        field: Any = model._meta.get_field(name)
    except FieldDoesNotExist:
        raise UsageError(f"{model._meta.label} has no field {name!r}") from None
    if field not in model._meta.concrete_fields or field in field.model._meta.pk_fields or field.generated:
        raise UsageError(f"{model._meta.label}.{name} cannot be a counter, because save() does not update it")
    return field  # type: ignore[no-any-return]


@dataclass(slots=True)
class _Write:
    """What one `save()` has written, including the saves that its signal handlers make on the same instance."""

    has_happened: bool = False
    expression: object = None


@dataclass(frozen=True, slots=True)
class _Save:
    using: str | None
    is_explicit: bool  # the caller has named the counter in update_fields
    write: _Write


class _Counter:
    def __init__(self, field: Field[Any, Any]):
        self._field, self._model, self._name = field, field.model, field.attname
        self._names = {field.name, field.attname}
        self._known = f"_assent_known_{field.attname}"  # an attribute of the instance, so copies and pickles keep it
        self._saves: dict[int, _Save] = {}  # those in progress, by the id of the instance

    def install(self) -> None:
        for model in self._model, *_subclasses_that_override(self._model, "from_db"):  # they need not call super()
            _override(model, "from_db", self._from_db, is_classmethod=True)
        _override(self._model, "refresh_from_db", self._refresh_from_db)
        _override(self._model, "save", self._save)
        # A subclass of the field would show up in makemigrations.
        self._field.pre_save = functools.partial(self._pre_save, self._field.pre_save)  # type: ignore[method-assign]

    def _remember(self, instance: Model) -> None:
        state = vars(instance)
        if self._name in state and not _is_expression(state[self._name]):
            state[self._known] = deepcopy(state[self._name])

    def _from_db(self, _: type[Model], original: Callable[..., Model], /, *args: Any, **kwargs: Any) -> Model:
        instance = original(*args, **kwargs)
        self._remember(instance)
        return instance

    def _refresh_from_db(self, instance: Model, original: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
        fields = args[1] if len(args) > 1 else _names_in(kwargs, "fields")
        was_deferred = self._name not in vars(instance)
        result = original(*args, **kwargs)
        if was_deferred or fields is None or self._names.intersection(fields):
            self._remember(instance)
        return result

    def _save(self, instance: Model, original: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
        # Only here can the caller's update_fields be told from those that Django derives for deferred fields.
        # Those that the model's own save() chooses do not count either: they may be all fields, or all changed ones.
        using, fields = kwargs.get("using"), _names_in(kwargs, "update_fields")
        match args:  # Django 5 also takes force_insert, force_update, using and update_fields by position
            case [bool(), bool(), alias] | [bool(), bool(), alias, None]:
                using = alias
            case [bool(), bool(), alias, Iterable() as names]:
                using, fields = alias, list(names)
                args = (*args[:3], fields)
        is_explicit = bool(self._names.intersection(fields or ()))
        state, outer = vars(instance), self._saves.get(id(instance))
        save = _Save(using, is_explicit, outer.write if outer else _Write())
        known = {self._known: state[self._known]} if self._known in state else {}
        self._saves[id(instance)] = save
        try:
            result = original(*args, **kwargs)
        except BaseException:
            state.pop(self._known, None)  # a retry must not take the unsaved value for the stored one
            state.update(known)
            raise
        finally:
            if outer:
                self._saves[id(instance)] = outer
            else:
                del self._saves[id(instance)]
        if save.write.has_happened:
            self._remember(instance)
        if save.write.expression is not None and state.get(self._name) is save.write.expression:
            instance.refresh_from_db(using=instance._state.db, fields=[self._name])  # Django 6 does this itself
        return result

    def _pre_save(self, original: Callable[[Model, bool], Any], model_instance: Model, add: bool) -> Any:
        value = original(model_instance, add)
        save = self._saves.get(id(model_instance)) or _Save(None, False, _Write())
        earlier = replace(save.write)
        save.write.has_happened = True
        if _is_expression(value):
            save.write.expression = value
            # An instance that was built without a value has a DatabaseDefault, which would reset the column.
            is_unwanted = value is earlier.expression or (isinstance(value, DatabaseDefault) and not save.is_explicit)
            return F(self._name) if is_unwanted and not add else value
        if add or save.is_explicit:
            self._remember(model_instance)
            return value
        if self._is_changed(model_instance, value, save.using, may_be_reloaded=earlier.has_happened):
            name = self._field.name
            raise UsageError(
                f"{self._model._meta.label}.{name} is a protected counter, and saving {value!r} could erase concurrent "
                f"changes: assign an expression such as F({name!r}) + 1, or overwrite the column with "
                f"save(update_fields=[{name!r}]) or by assigning Value({value!r}); if the value came from a form, "
                f"remove the field from the form; if bulk_update has stored it, call refresh_from_db(fields=[{name!r}])"
            )
        return F(self._name)

    def _is_changed(self, instance: Model, value: object, using: str | None, *, may_be_reloaded: bool) -> bool:
        """Report whether the application means to give an existing row another value."""
        state, prepared = vars(instance), self._field.get_prep_value
        if self._known in state and prepared(state[self._known]) == prepared(value):
            return False
        rows = self._model._base_manager.using(using or router.db_for_write(type(instance), instance=instance))
        stored = rows.filter(pk=getattr(instance, self._model._meta.pk.attname)).values_list(self._name, flat=True)
        if not stored:
            return False  # the UPDATE finds no row, and Django then inserts one
        # A match proves nothing if the instance has read another value: `sold += 1` can equal a concurrent sale.
        # But Django 6 reloads the column with each UPDATE, before a signal handler can save the instance again.
        return (self._known in state and not may_be_reloaded) or prepared(stored[0]) != prepared(value)


def _is_expression(value: object) -> bool:
    return hasattr(value, "resolve_expression")


def _names_in(kwargs: dict[str, Any], key: str) -> Iterable[str] | None:
    """Return an argument that lists fields, and leave it readable for Django."""
    if isinstance(kwargs.get(key), Iterator):
        kwargs[key] = list(kwargs[key])
    return kwargs.get(key)


def _subclasses_that_override(model: type[Model], name: str) -> Iterator[type[Model]]:
    for subclass in model.__subclasses__():
        if inspect.getattr_static(subclass, name) is not inspect.getattr_static(model, name):
            yield subclass
        yield from _subclasses_that_override(subclass, name)


def _override(model: type[Model], name: str, around: Callable[..., Any], *, is_classmethod: bool = False) -> None:
    """Override a method as a subclass would. `around` gets the receiver, the overridden method and the arguments."""
    own = vars(model).get(name)

    @functools.wraps(getattr(model, name))  # keeps alters_data, without which a template could call save()
    def method(receiver: Any, /, *args: Any, **kwargs: Any) -> Any:
        if own is None:  # the next method depends on the receiver, whose class may have mixins
            original = getattr(super(model, receiver), name)
        else:
            original = own.__get__(None, receiver) if is_classmethod else own.__get__(receiver)
        return around(receiver, original, *args, **kwargs)

    setattr(model, name, classmethod(method) if is_classmethod else method)
