from hypothesis import HealthCheck, settings

# By default, Hypothesis fails an example after 200 ms. Newer versions drop this limit in CI, but the lowest does not.
settings.register_profile("untimed", settings(deadline=None, suppress_health_check=[HealthCheck.too_slow]))
settings.load_profile("untimed")
