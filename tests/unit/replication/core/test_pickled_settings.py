import pickle

from replication import Settings

OF_0_3_0 = (
    b"ccopy_reg\n_reconstructor\np0\n(creplication.core.settings\nSettings\np1\nc__builtin__"
    b"\nobject\np2\nNtp3\nRp4\n(lp5\nF0.5\naI5\naF3.0\naF10.0\naF5.0\naI131072\naI1048576\naI838860"
    b"8\naI1024\naI64\naI01\naI262144\naI4096\naF300.0\naNab."
)


def test_settings_of_0_3_0_get_the_defaults_of_later_fields():
    assert pickle.loads(OF_0_3_0) == Settings(fanout=5, window_bytes=1024 * 1024)


def test_later_fields_keep_their_values():
    assert pickle.loads(pickle.dumps(Settings(quiet=False))) == Settings(quiet=False)
