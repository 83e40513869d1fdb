"""Changes to a project that keep its dependencies valid."""

from dataclasses import replace

from model import Project


def with_key(project: Project, name: str, key: str, value: object) -> Project:
    """Sets a key of a service, or removes it if the value is None."""
    keys = {**project[name].keys, key: value}
    if value is None:
        del keys[key]
    return {**project, name: replace(project[name], keys=keys)}


def without_service(project: Project, removed: str) -> Project:
    result = {}
    for name, service in project.items():
        depends_on = {other: dependency for other, dependency in service.depends_on.items() if other != removed}
        if name != removed:
            result[name] = replace(service, depends_on=depends_on)
    return result


def with_renamed_service(project: Project, old: str, new: str) -> Project:
    result = {}
    for name, service in project.items():
        depends_on = {new if other == old else other: dependency for other, dependency in service.depends_on.items()}
        result[new if name == old else name] = replace(service, depends_on=depends_on)
    return result
